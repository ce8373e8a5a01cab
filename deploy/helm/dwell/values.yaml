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

# AMQP 0-9-1 and 1.0, on Service port 5671 with TLS or 5672 without. See docs/reference/amqp.md.
amqp:
  enabled: false

# The web console and the HTTP API. See docs/operations/kubernetes.md.
api:
  # Serve them through the Service NAME-api on port 7604, which requires TLS and authentication. Otherwise, they listen
  # on each pod's loopback address, where `kubectl port-forward` can reach them.
  exposed: false
  # If set, accept only these host names, those of the Service and the Ingress, `localhost` and IP addresses.
  allowedHosts: []
  # The IP addresses or CIDR ranges from which the ingress controller and other proxies connect. Without them, all
  # clients behind a proxy share its login limits. Anyone at these addresses can claim another, also on the gRPC port.
  trustedProxies: []
  service:
    type: ClusterIP
    annotations: {}
  ingress:
    enabled: false
    className: ""
    host: ""
    # The Secret with the certificate for `host`. If empty, the controller uses its default certificate.
    tlsSecret: ""
    # The controller must connect with HTTPS and preserve the Host header. The chart adds the
    # annotations that ingress-nginx needs.
    annotations: {}

push:
  # The destinations that push queues may use: `public`, host names such as `*.example.com`, URL prefixes and CIDR
  # ranges. An empty list disables HTTP push. See docs/operations/push.md, and also `networkPolicy.push`.
  allow: []
  proxy:
    # The HTTP proxy for push requests, as `http://HOST:PORT`. The network policy allows its port.
    url: ""
    # A Secret whose key contains `USER:PASSWORD` for the proxy.
    credentialsSecret:
      name: ""
      key: credentials

# A Deployment that relays a PostgreSQL outbox. See docs/operations/kubernetes.md.
outbox:
  enabled: false
  # One relay works, and the others stand by.
  replicas: 1
  # The Secret with the PostgreSQL connection URL.
  databaseSecret:
    name: ""
    key: url
  # A Secret whose `ca.crt` verifies PostgreSQL, if that has a private CA.
  databaseCaSecret: ""
  # A Secret with `tls.crt` and `tls.key`, if PostgreSQL requires a client certificate.
  databaseTlsSecret: ""
  schema: dwell
  # The Dwell namespace and user. If the chart generates the certificates, it issues one for this user.
  namespace: default
  user: outbox
  # Otherwise, name a Secret with the relay's own tls.crt, tls.key and ca.crt, or one with the user's `password`.
  tlsSecret: ""
  passwordSecret: ""
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 512Mi

# Node settings, such as `snapshot_log_entries: 50000`. See docs/reference/configuration.md. With
# `node_authentication: false`, the servers' certificate can only manage the membership, and is not an administrator.
config: {}
# Additional environment variables for the servers and the prepare and backup Jobs, such as RUST_LOG.
extraEnv: []
# Additional volumes and mounts for the servers, and for the Jobs that use a repository.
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
  # Of 20Gi, about 3Gi stay free for compaction and deletions; see docs/operations/sizing.md.
  # An upgrade can raise the size if the StorageClass allows volume expansion.
  size: 20Gi
  annotations: {}

# Access to the repositories of `archive`, `backup` and `restore`. Each has a URL such as s3://bucket/path, gs://bucket/path
# or az://container/path, or is a directory on a shared volume in `extraVolumeMounts`. See docs/operations/backup.md.
repository:
  # A Secret whose entries become environment variables, such as AWS_ACCESS_KEY_ID and AWS_REGION.
  credentialsSecret: ""
  # Whether the cloud grants access through `serviceAccount`. The network policy then admits its credential services,
  # and the prepare Job, which has another account, does not read the repository.
  workloadIdentity: false
  # A Secret whose entry `key` encrypts the repositories. Keep a copy outside this Kubernetes cluster.
  keySecret: ""
  # Allow a bucket without `keySecret`. Anyone who can read it gets the messages, password hashes and signing secrets.
  allowUnencrypted: false

archive:
  # Upload the log to this repository every few seconds. Each cluster, including a restored one, needs its own URL.
  url: ""

backup:
  # Create a CronJob that writes backups to this repository.
  url: ""
  schedule: "17 2 * * *"
  # Number of this cluster's backups to keep.
  keep: 7
  # If the chart generates the certificates, it creates this user, who can only take backups, and its certificate.
  user: dwell-backup
  # Otherwise, add the user, and name a Secret with its tls.crt, tls.key and ca.crt, or one with its `password`.
  tlsSecret: ""
  passwordSecret: ""

# Run `dwell apply` in a Job whenever the file changes. See docs/guides/apply.md.
apply:
  # The text of the file, as from `--set-file apply.file=shop.yaml`.
  file: ""
  # Delete the objects that the file declared earlier and no longer has.
  prune: false
  # A Secret whose entries become environment variables, for the file's `{env: NAME}`.
  envSecret: ""
  # The Dwell namespace, which must exist.
  namespace: default
  # If the chart generates the certificates, it issues one for this user. For the namespace `default`, it also creates
  # the user, who can configure, write and read everything there. Policies need an administrator instead.
  user: dwell-apply
  # Otherwise, add the user, and name a Secret with its tls.crt, tls.key and ca.crt, or one with its `password`.
  tlsSecret: ""
  passwordSecret: ""

# The credentials of `helm test`, as for `backup`. The user can use only the queues dwell-test-*.
test:
  user: dwell-test
  tlsSecret: ""
  passwordSecret: ""

# Bootstrap a new, paused cluster from an archive or a backup. An existing cluster is not affected.
restore:
  # The repository. By default, its latest moment is restored.
  url: ""
  # The ID of a backup to restore instead.
  backup: ""
  # An RFC 3339 time to restore from the archive instead.
  time: ""
  # Namespaces to leave out, like `dwell backup restore --omit`.
  omit: []

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    # A node sizes its caches and buffers from this limit. The default settings need at least 375Mi.
    memory: 1536Mi

# Resources of the prepare, backup and test pods.
jobResources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 512Mi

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
  # generates a Secret with a CA certificate and one certificate for all servers. That is valid for a year, and an
  # upgrade in its last 90 days renews it.
  existingSecret: ""
  # Additional DNS names and IP addresses for a generated or cert-manager certificate, such as a load balancer's.
  extraNames: []
  # Users that get a client certificate in the Secret NAME-client-USER, if the chart generates the certificates. A
  # certificate grants nothing until you add its user.
  clientUsers: [keda]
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
  # Administrator to create if no users exist.
  initialUser: admin
  # The Secret that holds the initial user's password. If no Secret name is given, the chart generates a Secret with a
  # random password. The password is used only to create the user.
  passwordSecret:
    name: ""
    key: password
  # To enable JWT authentication, specify a ConfigMap that contains the issuer's public keys in JWKS format.
  jwks:
    configMap: ""
    key: jwks.json
    issuer: ""
    audience: ""
  # To enable single sign-on for the web console, specify an OpenID Connect provider. Scopes and claim names are set in
  # `config`. See docs/operations/single-sign-on.md.
  oidc:
    issuer: ""
    clientId: ""
    # The Secret with the client secret. Leave the name empty for a public client.
    clientSecret:
      name: ""
      key: client-secret
    # Defaults to /login/callback at `api.ingress.host`.
    redirectUrl: ""
    # A ConfigMap whose `ca.crt` verifies the provider, if that has a private CA.
    caConfigMap: ""
    # The access that each group grants, such as `{group: support, view: ".*"}`.
    groups: []

networkPolicy:
  enabled: true
  # NetworkPolicy peers allowed to reach the client ports. Defaults to all pods in the release's namespace and the
  # KEDA operator. An empty list allows no clients.
  clients:
    - podSelector: {}
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: keda
      podSelector:
        matchLabels:
          app: keda-operator
  # NetworkPolicy peers allowed to reach an exposed HTTP API in addition to `clients`, such as an ingress controller.
  apiClients: []
  # NetworkPolicy peers allowed to scrape metrics. An empty list allows none.
  monitoring: []
  # NetworkPolicy peers that nodes may send traces to. They must include the collector at `config.otlp_endpoint`. An
  # empty list blocks trace export.
  collectors: []
  # The provider at `authentication.oidc.issuer`. An empty list of peers allows any destination on these ports.
  identityProvider:
    ports: [443]
    peers: []
  # The object store of `archive.url` and `restore.url`. An empty list of peers allows any destination on these ports.
  objectStore:
    ports: [443]
    peers: []
  # The destinations of `push.allow`. An empty list of peers allows any destination on these ports. With a proxy, its
  # port is added, so list the proxy among any peers.
  push:
    ports: [443]
    peers: []
  # The PostgreSQL server of `outbox`. An empty list of peers allows any destination on these ports.
  database:
    ports: [5432]
    peers: []
  # The Kubernetes API server, as listed by `kubectl --namespace default get endpointslice kubernetes`.
  apiServer:
    ports: [443, 6443, 8443]
    # NetworkPolicy peers, usually an ipBlock. An empty list allows any destination on these ports.
    peers: []

metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    # Adds the optional alerts on causes, such as slow disks and frequent elections.
    causes: false
    labels: {}

lifecycle:
  # How long a terminating pod keeps serving, to give Kubernetes time to remove it from the Service's endpoints.
  withdrawalSeconds: 5
  # The longest time that a terminating pod keeps running while a majority depends on it or it is being drained (one
  # week). A pod normally stops within seconds.
  terminationGracePeriodSeconds: 604800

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
