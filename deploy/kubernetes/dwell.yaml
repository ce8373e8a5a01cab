# A three-node cluster without Helm, generated from the chart by `make -C deploy manifests`.
# Set your image, create the two referenced Secrets (see docs/operations/kubernetes.md), then run:
#   kubectl apply --filename dwell.yaml
# To scale, change `replicas`. Never change `--bootstrap-nodes`.
---
apiVersion: v1
kind: Namespace
metadata:
  name: dwell
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: dwell
      app.kubernetes.io/instance: dwell
      app.kubernetes.io/component: server
  policyTypes: [Ingress, Egress]
  ingress:
    # Allow traffic between the release's pods. They use the HTTP port to query each other's bootstrap status.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: dwell
              app.kubernetes.io/instance: dwell
      ports:
        - port: client
        - port: peer
        - port: http
    - ports:
        - port: client
      from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: keda
          podSelector:
            matchLabels:
              app: keda-operator
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: dwell
              app.kubernetes.io/instance: dwell
              app.kubernetes.io/component: server
    # Allow DNS to any destination, so that pods can resolve their peers.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # Allow access to the Kubernetes API server.
    - ports:
        - port: 443
          protocol: TCP
        - port: 6443
          protocol: TCP
        - port: 8443
          protocol: TCP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
spec:
  maxUnavailable: 1
  # Otherwise, two unready pods would block each other's eviction.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: dwell
      app.kubernetes.io/instance: dwell
      app.kubernetes.io/component: server
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
automountServiceAccountToken: false
---
# The pods record here that they have bootstrapped a cluster, and then refuse to start over if all volumes are lost.
# The manifest has no data, so that an upgrade or a rollback leaves the record alone.
apiVersion: v1
kind: ConfigMap
metadata:
  name: dwell-cluster
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
rules:
  # A terminating pod reads the replica count to distinguish a scale-down from a restart.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [dwell]
    verbs: [get]
  # It does not wait for the other pods if the namespace is being deleted. A Role covers only its own namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Nodes read their peers' IP addresses from the API, because DNS caches return stale ones.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  # The pods record that they have bootstrapped a cluster, and the generations of their volumes.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [dwell-cluster]
    verbs: [get, patch]
  # A pod reports why it does not start, or why its termination is delayed.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dwell
subjects:
  - kind: ServiceAccount
    name: dwell
    namespace: dwell
---
apiVersion: v1
kind: Service
metadata:
  name: dwell-peers
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  # Nodes must reach each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 7600
      targetPort: client
    - name: peer
      port: 7601
      targetPort: peer
    - name: http
      port: 7602
      targetPort: http
---
apiVersion: v1
kind: Service
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/component: clients
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 7600
      targetPort: client
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.4.0"
spec:
  replicas: 3
  serviceName: dwell-peers
  # Pods must start together, because they wait for each other at bootstrap and after a full outage. Updates still
  # replace one pod at a time.
  podManagementPolicy: Parallel
  # Leave `rollingUpdate` unset, so that a pod that is recreated during a stalled rollout keeps its old revision.
  updateStrategy:
    type: RollingUpdate
  # Keep the volumes, so that a returning pod reuses its data instead of copying everything from its peers.
  persistentVolumeClaimRetentionPolicy:
    whenScaled: Retain
    whenDeleted: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: dwell
      app.kubernetes.io/instance: dwell
      app.kubernetes.io/component: server
  template:
    metadata:
      annotations:
        dwell.toml: |
          authentication = true
          client_tls_certificate_file = "/etc/dwell/tls/tls.crt"
          client_tls_key_file = "/etc/dwell/tls/tls.key"
          initial_password_file = "/etc/dwell/credentials/password"
          initial_user = "admin"
          node_authentication = true
          node_membership = true
          peer_tls_ca_file = "/etc/dwell/tls/ca.crt"
          peer_tls_certificate_file = "/etc/dwell/tls/tls.crt"
          peer_tls_key_file = "/etc/dwell/tls/tls.key"
      labels:
        app.kubernetes.io/name: dwell
        app.kubernetes.io/instance: dwell
        app.kubernetes.io/component: server
    spec:
      serviceAccountName: dwell
      automountServiceAccountToken: true
      # The preStop hook delays termination for as long as the cluster depends on the pod.
      terminationGracePeriodSeconds: 604800
      # Service links would inject DWELL_* variables, the prefix that Dwell uses for its settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Changing ownership is slow on a large volume and is only needed once.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: dwell
                    app.kubernetes.io/instance: dwell
                    app.kubernetes.io/component: server
      topologySpreadConstraints:
        -
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: dwell
              app.kubernetes.io/instance: dwell
              app.kubernetes.io/component: server
      containers:
        - name: dwell
          image: "dwell:0.4.0"
          imagePullPolicy: IfNotPresent
          # A command that fails prints the reason at the end of its log.
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          command: [/usr/local/bin/dwell]
          args:
            - pod
            - run
            - --config=/etc/dwell/config/dwell.toml
            - --pod-name=$(POD_NAME)
            - --bootstrap-nodes=3
            - --host=dwell-{ordinal}.dwell-peers.dwell.svc.cluster.local
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The zone is empty unless Kubernetes copies the node's zone label to its pods.
            - name: DWELL_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: DWELL_DATA_DIR
              value: /var/lib/dwell/data
            - name: DWELL_CLIENT_ADDRESS
              value: "0.0.0.0:7600"
            - name: DWELL_AMQP_ENABLED
              value: "false"
            - name: DWELL_PEER_ADDRESS
              value: "0.0.0.0:7601"
            - name: DWELL_HTTP_ADDRESS
              value: "0.0.0.0:7602"
            # Point CLI commands in this pod, including the preStop hook, at the local node.
            - name: DWELL_SERVER
              value: $(POD_NAME).dwell-peers.dwell.svc.cluster.local:7600
            - name: DWELL_TLS_CA
              value: /etc/dwell/tls/ca.crt
            - name: DWELL_TLS_CERTIFICATE
              value: /etc/dwell/tls/tls.crt
            - name: DWELL_TLS_KEY
              value: /etc/dwell/tls/tls.key
          ports:
            - name: client
              containerPort: 7600
            - name: peer
              containerPort: 7601
            - name: http
              containerPort: 7602
          # The node does not respond while it opens its storage, which can be slow. A long timeout is safe, because the
          # node exits on corruption or disk failure.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 60
          # A node is ready for clients when it has a leader and has nearly caught up.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # A node stays live while it receives a snapshot, or waits for a leader or for other bootstrap nodes.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 15
            timeoutSeconds: 5
            failureThreshold: 3
            terminationGracePeriodSeconds: 60
          lifecycle:
            preStop:
              exec:
                command:
                  - /usr/local/bin/dwell
                  - pod
                  - stop
                  - --host=dwell-{ordinal}.dwell-peers.dwell.svc.cluster.local
                  - --wait=5s
          resources:
            limits:
              memory: 1536Mi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/dwell
            - name: config
              mountPath: /etc/dwell/config
              readOnly: true
            - name: api-token
              mountPath: /etc/dwell/api
              readOnly: true
            - name: tls
              mountPath: /etc/dwell/tls
              readOnly: true
            - name: credentials
              mountPath: /etc/dwell/credentials
              readOnly: true
      volumes:
        - name: config
          downwardAPI:
            items:
              - path: dwell.toml
                fieldRef:
                  fieldPath: metadata.annotations['dwell.toml']
        # The kubelet refreshes this token daily, but not while the pod is terminating.
        - name: api-token
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  expirationSeconds: 691200
        - name: tls
          secret:
            secretName: dwell-tls
            defaultMode: 0440
        - name: credentials
          secret:
            secretName: dwell-admin
            defaultMode: 0440
            items:
              - key: password
                path: password
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/name: dwell
          app.kubernetes.io/instance: dwell
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: "20Gi"
