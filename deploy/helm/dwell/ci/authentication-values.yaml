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
