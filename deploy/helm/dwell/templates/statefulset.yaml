{{- include "dwell.check" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "dwell.peers" . }}
  # Pods must start together, because they wait for each other at bootstrap and after a full outage. Updates still
  # replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # Keep the volumes, so that a returning pod reuses its data instead of copying everything from its peers.
  persistentVolumeClaimRetentionPolicy:
    whenScaled: Retain
    whenDeleted: Retain
  selector:
    matchLabels:
      {{- include "dwell.selector" . | nindent 6 }}
      app.kubernetes.io/component: server
  template:
    metadata:
      annotations:
        checksum/config: {{ include (print $.Template.BasePath "/configmap.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        {{- include "dwell.selector" . | nindent 8 }}
        app.kubernetes.io/component: server
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "dwell.serviceAccount" . }}
      automountServiceAccountToken: false
      # Service links would inject DWELL_* variables, the prefix that Dwell uses for its settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.lifecycle.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "dwell.podSecurity" . | nindent 8 }}
      {{- if ne .Values.antiAffinity "none" }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "dwell.selector" . | nindent 18 }}
                  app.kubernetes.io/component: server
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "dwell.selector" . | nindent 20 }}
                    app.kubernetes.io/component: server
          {{- end }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{- toYaml . | nindent 10 }}
          labelSelector:
            matchLabels:
              {{- include "dwell.selector" $ | nindent 14 }}
              app.kubernetes.io/component: server
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: dwell
          image: {{ include "dwell.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # A node that fails prints the reason at the end of its log.
          terminationMessagePolicy: FallbackToLogsOnError
          command: [/usr/local/bin/dwell]
          args:
            - pod
            - run
            - --config=/etc/dwell/dwell.toml
            - --pod-name=$(POD_NAME)
            - --bootstrap-nodes={{ include "dwell.bootstrapNodes" . }}
            - --host={{ include "dwell.host" . }}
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
              value: {{ printf "%s:7600" .Values.listenAddress | quote }}
            {{- if .Values.amqp.enabled }}
            - name: DWELL_AMQP_ADDRESS
              value: {{ printf "%s:5672" .Values.listenAddress | quote }}
            {{- else }}
            - name: DWELL_AMQP_ENABLED
              value: "false"
            {{- end }}
            - name: DWELL_PEER_ADDRESS
              value: {{ printf "%s:7601" .Values.listenAddress | quote }}
            - name: DWELL_HTTP_ADDRESS
              value: {{ printf "%s:7602" .Values.listenAddress | quote }}
            # Point CLI commands in this pod, including the preStop hook, at the local node.
            - name: DWELL_SERVER
              value: $(POD_NAME).{{ include "dwell.peers" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:7600
            {{- with include "dwell.clientEnv" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: client
              containerPort: 7600
            {{- if .Values.amqp.enabled }}
            - name: amqp
              containerPort: 5672
            {{- end }}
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
            periodSeconds: {{ .Values.probes.startup.periodSeconds }}
            timeoutSeconds: 2
            failureThreshold: {{ .Values.probes.startup.failureThreshold }}
          # A node is ready for clients when it has a leader and has nearly caught up.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: {{ .Values.probes.readiness.periodSeconds }}
            timeoutSeconds: {{ .Values.probes.readiness.timeoutSeconds }}
            failureThreshold: {{ .Values.probes.readiness.failureThreshold }}
          # A node stays live while it receives a snapshot, or waits for a leader or for other bootstrap nodes.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: {{ .Values.probes.liveness.periodSeconds }}
            timeoutSeconds: {{ .Values.probes.liveness.timeoutSeconds }}
            failureThreshold: {{ .Values.probes.liveness.failureThreshold }}
          lifecycle:
            preStop:
              exec:
                command: [/usr/local/bin/dwell, pod, stop, "--wait={{ .Values.lifecycle.withdrawalSeconds }}s"]
          securityContext:
            {{- include "dwell.containerSecurity" . | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/dwell
            - name: config
              mountPath: /etc/dwell/dwell.toml
              subPath: dwell.toml
              readOnly: true
            {{- with include "dwell.clientMounts" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- if .Values.authentication.jwks.configMap }}
            - name: jwks
              mountPath: /etc/dwell/jwks
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: config
          configMap:
            name: {{ include "dwell.fullname" . }}
        {{- with include "dwell.clientVolumes" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- with .Values.authentication.jwks }}
        {{- if .configMap }}
        - name: jwks
          configMap:
            name: {{ .configMap }}
            items:
              - key: {{ .key }}
                path: jwks.json
        {{- end }}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "dwell.selector" . | nindent 10 }}
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
