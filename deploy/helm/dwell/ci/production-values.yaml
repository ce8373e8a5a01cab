# Five nodes on separate machines, spread across zones. The nodes have extra memory for large backlogs.
replicaCount: 5
bootstrapNodes: 5
image:
  repository: registry.example/dwell
  tag: 0.4.0
imagePullSecrets:
  - name: registry
config:
  node_authentication: false
  otlp_endpoint: http://collector.observability:4317
  state_memory_bytes: 1073741824
  snapshot_log_bytes: 4294967296
resources:
  requests:
    cpu: "2"
    memory: 3Gi
  limits:
    memory: 4Gi
persistence:
  storageClass: fast
  size: 200Gi
antiAffinity: required
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: DoNotSchedule
tolerations:
  - key: dedicated
    value: messaging
    effect: NoSchedule
nodeSelector:
  node.kubernetes.io/pool: messaging
priorityClassName: messaging
service:
  annotations:
    example.com/owner: messaging
serviceAccount:
  name: messaging
  annotations:
    example.com/role: messaging
podAnnotations:
  example.com/collect-logs: json
extraEnv:
  - name: RUST_LOG
    value: info
extraVolumes:
  - name: passwords
    secret:
      secretName: dwell-passwords
extraVolumeMounts:
  - name: passwords
    mountPath: /etc/dwell/passwords
    readOnly: true
networkPolicy:
  enabled: true
  clients:
    - podSelector:
        matchLabels:
          uses-dwell: "true"
  apiServer:
    ports: [443]
    peers:
      - ipBlock:
          cidr: 10.0.0.0/28
  collectors:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: observability
lifecycle:
  withdrawalSeconds: 10
tls:
  extraNames: [dwell.example.com, 192.0.2.10]
repository:
  workloadIdentity: true
  keySecret: dwell-repository-key
archive:
  url: gs://example/archive
backup:
  url: gs://example/backups
