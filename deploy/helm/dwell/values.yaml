# Every value is described in README.md, and checked by values.schema.json.

# How many pods run. An odd number; three survive the loss of one, five of two. May be changed at any time by an upgrade.
replicaCount: 3
# How many pods form the cluster when it is installed. Never change it afterwards: pods that come later join.
founders: 3

image:
  # Where your image is: see deploy/container.
  repository: dwell
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local
# What the ports listen on. "[::]" where pods have IPv6 addresses only.
listenAddress: "0.0.0.0"

# RabbitMQ's clients, too: docs/amqp.md. At the service's port 5671 with TLS, 5672 without.
amqp:
  enabled: false

# Settings of the node by their names in docs/operations.md, as snapshot_log_entries: 50000.
config: {}
# More environment variables of the node, as a pod has them. RUST_LOG, for instance.
extraEnv: []
# More volumes of the node and where they are mounted, as a pod has them: a file with a password, for instance.
extraVolumes: []
extraVolumeMounts: []

service:
  type: ClusterIP
  annotations: {}

persistence:
  enabled: true
  # Empty: the cluster's default one. The log is fsynced before each confirm: take local or fast network disks.
  storageClass: ""
  size: 20Gi
  annotations: {}

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    # A node sizes its caches and buffers from this limit. The default settings need at least 320Mi.
    memory: 1536Mi

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# preferred: pods share a machine rather than not run. required: each has its own. none.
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

# To be said by whoever wants no TLS, or no users: who reaches the ports may then read, change and delete everything.
insecure: false

tls:
  # Certificates for clients and peers.
  enabled: true
  # A secret with tls.crt, tls.key and ca.crt. Empty, and without cert-manager: the chart makes an authority and a certificate for all
  # pods, good for ten years, and keeps them in a secret of its own.
  existingSecret: ""
  # Clients must show a certificate of that authority, too. Not with the chart's own, which signs none for them.
  clientCertificates: true
  certManager:
    # Ask cert-manager for the secret instead.
    enabled: false
    issuerRef:
      kind: Issuer
      name: ""
    duration: 2160h
    renewBefore: 720h

authentication:
  # Users, with what each may do. Needs tls.
  enabled: true
  # The first user, an administrator, made when there are no users yet. The pods' own calls are his.
  initialUser: admin
  # A secret with his password; without a name the chart draws one, and keeps it in a secret of its own. When he is given another one,
  # put it there, too.
  passwordSecret:
    name: ""
    key: password
  # Tokens (JWT) prove users, too: a config map with the issuer's public keys, a JWKS. Empty: they do not.
  jwks:
    configMap: ""
    key: jwks.json
    issuer: ""
    audience: ""

# More environment variables of what calls the cluster from within the pods: to join, to hand over, to remove. With
# authentication, DWELL_USER and DWELL_PASSWORD name another administrator than the first user: make him before.
clientEnv: []

networkPolicy:
  enabled: true
  # Who may reach the client port: peers as in a NetworkPolicy. As it is, the pods of the release's namespace. Empty: nobody.
  clients:
    - podSelector: {}
  # Who may scrape metrics. Empty: nobody.
  monitoring: []
  # Where the collector of `config.otlp_endpoint` is. Empty: nodes do not reach it.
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
  # How long clients may still be sent to a pod that is about to stop.
  withdrawalSeconds: 5
  # Handing over, withdrawal, and the node's own stop_timeout_ms must fit in.
  terminationGracePeriodSeconds: 60

probes:
  # A node that opens its stores may take long: it is killed only if it takes longer than both together.
  startup:
    periodSeconds: 2
    failureThreshold: 900
  readiness:
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 2
  # Three quarters of a minute without an answer, or with one that says that Raft has stopped.
  liveness:
    periodSeconds: 15
    timeoutSeconds: 5
    failureThreshold: 3

prune:
  # Remove members from the cluster when replicaCount becomes less, by a Job before and after the upgrade.
  enabled: true
