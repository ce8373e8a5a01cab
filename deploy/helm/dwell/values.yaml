# README.md describes every value, and values.schema.json validates them.

# Number of pods, which can be changed with `helm upgrade`. Use an odd number: three pods tolerate one failure, and five
# tolerate two.
replicaCount: 3
# Number of pods that bootstrap the cluster. Never change it after installation; additional pods join automatically.
bootstrapNodes: 3

image:
  # Image repository. See deploy/container to build the image.
  repository: dwell
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local
# Address to listen on. Use "[::]" for IPv6-only pods.
listenAddress: "0.0.0.0"

# AMQP 0-9-1 for RabbitMQ clients, on Service port 5671 with TLS or 5672 without. See docs/reference/amqp.md.
amqp:
  enabled: false

# Node settings, such as `snapshot_log_entries: 50000`. See docs/reference/configuration.md.
config: {}
# Additional environment variables for the server container, such as RUST_LOG.
extraEnv: []
# Additional volumes and mounts for the server container, for example to provide a password file.
extraVolumes: []
extraVolumeMounts: []

service:
  type: ClusterIP
  annotations: {}

persistence:
  enabled: true
  # The StorageClass for the data volumes. If empty, the cluster's default is used. Choose local disks or fast network
  # storage, because every publish waits for an fsync before it is confirmed.
  storageClass: ""
  size: 20Gi
  annotations: {}

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    # A node sizes its caches and buffers from this limit. The default settings need at least 375Mi.
    memory: 1536Mi

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Pod anti-affinity: `preferred` (separate hosts if possible), `required` (always separate hosts) or `none`.
antiAffinity: preferred
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

serviceAccount:
  create: true
  name: ""
  annotations: {}

# Allow TLS or authentication to be disabled. Anyone who can reach the ports can then read, change and delete all data.
insecure: false

tls:
  # Enable TLS for client and peer connections.
  enabled: true
  # Name of a Secret with tls.crt, tls.key and ca.crt. If this is empty and cert-manager is disabled, the chart
  # generates a Secret with a CA certificate and one certificate for all pods, valid for ten years.
  existingSecret: ""
  # Require client certificates signed by the same CA. Ignored if the chart generates the certificate.
  clientCertificates: true
  certManager:
    # Request the certificate from cert-manager.
    enabled: false
    issuerRef:
      kind: Issuer
      name: ""
    duration: 2160h
    renewBefore: 720h

authentication:
  # Enable authentication and permissions. Requires tls.enabled.
  enabled: true
  # Administrator to create if no users exist. The pods also authenticate as this user.
  initialUser: admin
  # The Secret that holds the initial user's password. If no Secret name is given, the chart generates a Secret with a
  # random password. Update the Secret whenever you change the password.
  passwordSecret:
    name: ""
    key: password
  # To enable JWT authentication, specify a ConfigMap that contains the issuer's public keys in JWKS format.
  jwks:
    configMap: ""
    key: jwks.json
    issuer: ""
    audience: ""

# Additional environment variables for the commands that the pods run to join the cluster, transfer leadership and
# remove members. Set DWELL_USER and DWELL_PASSWORD to run these commands as an existing administrator instead of the
# initial user.
clientEnv: []

networkPolicy:
  enabled: true
  # NetworkPolicy peers allowed to reach the client ports. Defaults to all pods in the release's namespace. An empty
  # list allows no clients.
  clients:
    - podSelector: {}
  # NetworkPolicy peers allowed to scrape metrics. An empty list allows none.
  monitoring: []
  # NetworkPolicy peers that nodes may send traces to. They must include the collector at `config.otlp_endpoint`. An
  # empty list blocks trace export.
  collectors: []

metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}

lifecycle:
  # How long a terminating pod keeps serving, to give Kubernetes time to remove it from the Service's endpoints.
  withdrawalSeconds: 5
  # Must be at least the sum of withdrawalSeconds, the node's shutdown_timeout_ms, and 20 s for transferring leadership.
  terminationGracePeriodSeconds: 60

probes:
  # Opening storage can be slow. A node has periodSeconds * failureThreshold (30 minutes) to start.
  startup:
    periodSeconds: 2
    failureThreshold: 900
  readiness:
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 2
  # Restart a node that has been unresponsive or unhealthy for 45 seconds.
  liveness:
    periodSeconds: 15
    timeoutSeconds: 5
    failureThreshold: 3

prune:
  # When replicaCount decreases, run a Job before and after the upgrade to remove the surplus members.
  enabled: true
