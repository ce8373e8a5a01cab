# The web console and the HTTP API behind an Ingress, with single sign-on.
api:
  exposed: true
  allowedHosts: [dwell.internal.example.com]
  trustedProxies: [10.244.0.0/16]
  ingress:
    enabled: true
    className: nginx
    host: dwell.example.com
    tlsSecret: dwell-example-com
    annotations:
      cert-manager.io/cluster-issuer: public
networkPolicy:
  apiClients:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: ingress-nginx
authentication:
  oidc:
    issuer: https://login.example.com
    clientId: dwell
    clientSecret:
      name: dwell-oidc
    caConfigMap: company-ca
    groups:
      - {group: support, namespace: shop, view: 'orders\..*'}
      - {group: platform, administrator: true}
