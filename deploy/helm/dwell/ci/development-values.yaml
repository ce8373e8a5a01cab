# A single development node with a low memory limit and no persistent storage.
insecure: true
tls:
  enabled: false
authentication:
  enabled: false
amqp:
  enabled: true
replicaCount: 1
bootstrapNodes: 1
persistence:
  enabled: false
config:
  snapshot_log_entries: 10000
resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    memory: 512Mi
antiAffinity: none
topologySpreadConstraints: []
podDisruptionBudget:
  enabled: false
lifecycle:
  withdrawalSeconds: 0
