# Certificates from cert-manager, and monitoring with the Prometheus Operator.
tls:
  enabled: true
  extraNames: [dwell.example.com, 192.0.2.10]
  certManager:
    enabled: true
    issuerRef:
      kind: ClusterIssuer
      name: internal
amqp:
  enabled: true
api:
  exposed: true
metrics:
  serviceMonitor:
    enabled: true
    labels:
      release: prometheus
  prometheusRule:
    enabled: true
    labels:
      release: prometheus
networkPolicy:
  enabled: true
  monitoring:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
