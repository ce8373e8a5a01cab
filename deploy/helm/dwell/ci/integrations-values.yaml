# HTTP push to one domain through a proxy, two monitored outbox relays, and a file to apply.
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
apply:
  prune: true
  envSecret: shop-hooks
  file: |
    name: shop
    version: 1
    queues:
      hooks:
        push: {url: "https://shop.example.com/hooks", secret: {env: HOOKS_SECRET}}
networkPolicy:
  monitoring:
    - podSelector: {}
metrics:
  serviceMonitor:
    enabled: true
