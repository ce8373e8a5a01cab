# Authentication by password, client certificate, or a token from the cluster's identity provider.
tls:
  enabled: true
  existingSecret: dwell-certificates
authentication:
  enabled: true
  passwordSecret:
    name: dwell-admin
  jwks:
    configMap: identity-provider
    issuer: https://login.example
    audience: dwell
config:
  client_tls_certificate_required: false
outbox:
  enabled: true
  databaseSecret:
    name: shop-database
  passwordSecret: outbox-password
repository:
  allowUnencrypted: true
archive:
  url: s3://example/archive
backup:
  url: s3://example/backups
  passwordSecret: backup-password
test:
  passwordSecret: test-password
