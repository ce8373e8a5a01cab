# The pods authenticate as a dedicated administrator, whose password is in a separate Secret.
tls:
  enabled: true
  existingSecret: dwell-certificates
authentication:
  enabled: true
  passwordSecret:
    name: dwell-admin
clientEnv:
  - name: DWELL_USER
    value: pods
  - name: DWELL_PASSWORD
    valueFrom:
      secretKeyRef:
        name: dwell-pods
        key: password
