# Certificates from an existing Secret.
tls:
  enabled: true
  existingSecret: dwell-certificates
