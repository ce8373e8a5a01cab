# Three nodes without TLS or authentication. Anyone who can reach them has full access.
insecure: true
tls:
  enabled: false
authentication:
  enabled: false
networkPolicy:
  enabled: false
outbox:
  enabled: true
  databaseSecret:
    name: shop-database
