# Certificates from an existing Secret.
tls:
  enabled: true
  existingSecret: dwell-certificates
clientEnv:
  - name: EXAMPLE_PASSWORD
    valueFrom:
      secretKeyRef:
        name: dwell-operator
        key: password
