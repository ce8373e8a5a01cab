# HTTP push to one domain, and two monitored outbox relays.
push:
  allow: ["*.example.com"]
outbox:
  enabled: true
  replicas: 2
  databaseSecret:
    name: shop-database
  databaseCaSecret: shop-database-ca
  databaseTlsSecret: shop-database-client
networkPolicy:
  monitoring:
    - podSelector: {}
metrics:
  serviceMonitor:
    enabled: true
