# HTTP push to one domain through a proxy, and two monitored outbox relays.
push:
  allow: ["*.example.com"]
  proxy:
    url: http://proxy.example.com:3128
    credentialsSecret:
      name: proxy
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
