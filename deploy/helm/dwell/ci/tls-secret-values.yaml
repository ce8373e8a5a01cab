# Certificates from an existing Secret.
tls:
  enabled: true
  existingSecret: dwell-certificates
test:
  tlsSecret: test-certificate
