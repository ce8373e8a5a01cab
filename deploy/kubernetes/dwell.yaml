# Three nodes, without Helm. Made from the chart by `make kube-manifests`; `make kube-check` compares. Put your image in, make the two
# secrets that it names (docs/kubernetes.md, "Without Helm"), then
#   kubectl apply --filename dwell.yaml
# More pods join when `replicas` grows; `--founders` stays as it is. Before it becomes less, remove the members that go:
#   kubectl --namespace dwell exec dwell-0 -- /usr/local/bin/dwell pod prune --replicas COUNT \
#     --host 'dwell-{ordinal}.dwell-peers.dwell.svc.cluster.local'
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
    app.kubernetes.io/version: "0.1.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: dwell
      app.kubernetes.io/instance: dwell
      app.kubernetes.io/component: server
  policyTypes: [Ingress, Egress]
  ingress:
    # The nodes among themselves, on all ports: pods ask each other how far they are by HTTP.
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
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: dwell
              app.kubernetes.io/instance: dwell
              app.kubernetes.io/component: server
    # Names of the other pods, wherever the DNS is.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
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
    app.kubernetes.io/version: "0.1.0"
spec:
  maxUnavailable: 1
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
    app.kubernetes.io/version: "0.1.0"
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: dwell
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.1.0"
data:
  dwell.toml: |
    client_tls_certificate_file = "/etc/dwell/tls/tls.crt"
    client_tls_key_file = "/etc/dwell/tls/tls.key"
    peer_tls_certificate_file = "/etc/dwell/tls/tls.crt"
    peer_tls_key_file = "/etc/dwell/tls/tls.key"
    peer_tls_ca_file = "/etc/dwell/tls/ca.crt"
    authentication = true
    initial_user = "admin"
    initial_password_file = "/etc/dwell/credentials/password"
---
apiVersion: v1
kind: Service
metadata:
  name: dwell-peers
  namespace: dwell
  labels:
    app.kubernetes.io/name: dwell
    app.kubernetes.io/instance: dwell
    app.kubernetes.io/version: "0.1.0"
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
    app.kubernetes.io/version: "0.1.0"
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
    app.kubernetes.io/version: "0.1.0"
spec:
  replicas: 3
  serviceName: dwell-peers
  # Founders wait for each other, and after a power cut all are needed at once. Updates go one by one all the same.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # A volume that is there again is worth a copy of everything: a pod that comes back goes on with it.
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
        checksum/config: 7add17f38824a98c0f3246947481dd7916c1f4b69e47a5c64fd97aac13abd7ea
      labels:
        app.kubernetes.io/name: dwell
        app.kubernetes.io/instance: dwell
        app.kubernetes.io/component: server
    spec:
      serviceAccountName: dwell
      automountServiceAccountToken: false
      # Variables of a service named dwell would begin as settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Of a large volume this takes long, and is needed once.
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
          image: "dwell:0.1.0"
          imagePullPolicy: IfNotPresent
          # Why a node ended is the last line of its log.
          terminationMessagePolicy: FallbackToLogsOnError
          command: [/usr/local/bin/dwell]
          args:
            - pod
            - run
            - --config=/etc/dwell/dwell.toml
            - --pod-name=$(POD_NAME)
            - --founders=3
            - --host=dwell-{ordinal}.dwell-peers.dwell.svc.cluster.local
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Empty where Kubernetes does not copy the zone of a node to its pods.
            - name: DWELL_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: DWELL_DATA_DIR
              value: /var/lib/dwell/data
            - name: DWELL_CLIENT_ADDRESS
              value: "0.0.0.0:7600"
            - name: DWELL_PEER_ADDRESS
              value: "0.0.0.0:7601"
            - name: DWELL_HTTP_ADDRESS
              value: "0.0.0.0:7602"
            # Of the commands that are run in this pod, preStop's included: its own node.
            - name: DWELL_SERVER
              value: $(POD_NAME).dwell-peers.dwell.svc.cluster.local:7600
            - name: DWELL_TLS_CA
              value: /etc/dwell/tls/ca.crt
            - name: DWELL_TLS_CERTIFICATE
              value: /etc/dwell/tls/tls.crt
            - name: DWELL_TLS_KEY
              value: /etc/dwell/tls/tls.key
            - name: DWELL_USER
              value: "admin"
            - name: DWELL_PASSWORD_FILE
              value: /etc/dwell/credentials/password
          ports:
            - name: client
              containerPort: 7600
            - name: peer
              containerPort: 7601
            - name: http
              containerPort: 7602
          # Opening the stores may take long, and is not served: kill only what takes longer than it ever should. Whose
          # files are damaged, or whose disk fails, ends by itself.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          # Whether clients may be sent here: there is a leader, and little to catch up on.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # Whether it runs at all. Copying a snapshot, waiting for a leader or for the other founders is running.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 15
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command: [/usr/local/bin/dwell, pod, stop, "--wait=5s"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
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
              mountPath: /etc/dwell/dwell.toml
              subPath: dwell.toml
              readOnly: true
            - name: tls
              mountPath: /etc/dwell/tls
              readOnly: true
            - name: credentials
              mountPath: /etc/dwell/credentials
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: dwell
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
            storage: 20Gi
