{{- include "dwell.check" . -}}
{{- /* A container that fails a probe may be hung, so it must not get the pod's long grace period. */ -}}
{{- $restartSeconds := max 60 (include "dwell.shutdownSeconds" .) -}}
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
  # Leave `rollingUpdate` unset, so that a pod that is recreated during a stalled rollout keeps its old revision.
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
        {{- include "dwell.configAnnotation" . | nindent 8 }}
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
      automountServiceAccountToken: true
      # The preStop hook delays termination for as long as the cluster depends on the pod.
      terminationGracePeriodSeconds: {{ int64 .Values.lifecycle.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- include "dwell.pod" . | nindent 6 }}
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
      containers:
        - name: dwell
          {{- include "dwell.container" . | nindent 10 }}
          args:
            - pod
            - run
            - --config=/etc/dwell/config/dwell.toml
            - --pod-name=$(POD_NAME)
            - --bootstrap-nodes={{ .Values.bootstrapNodes }}
            - --host={{ include "dwell.host" . }}
            {{- if not .Values.persistence.enabled }}
            - --ephemeral
            {{- end }}
            {{- if (.Values.restore).url }}
            {{- include "dwell.restoreArguments" . | nindent 12 }}
            {{- end }}
          {{- with include "dwell.repositoryEnvFrom" . | trim }}
          {{- . | nindent 10 }}
          {{- end }}
          env:
            {{- include "dwell.serverEnv" . | nindent 12 }}
            # Point CLI commands in this pod, including the preStop hook, at the local node.
            - name: DWELL_SERVER
              value: $(POD_NAME).{{ include "dwell.peers" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:7600
            {{- with include "dwell.tlsEnv" . | trim }}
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
            {{- if .Values.api.exposed }}
            - name: api
              containerPort: 7604
            {{- end }}
          # The node does not respond while it opens its storage, which can be slow. A long timeout is safe, because the
          # node exits on corruption or disk failure.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: {{ .Values.probes.startup.periodSeconds }}
            timeoutSeconds: 2
            failureThreshold: {{ .Values.probes.startup.failureThreshold }}
            terminationGracePeriodSeconds: {{ $restartSeconds }}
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
            terminationGracePeriodSeconds: {{ $restartSeconds }}
          lifecycle:
            preStop:
              exec:
                command:
                  - /usr/local/bin/dwell
                  - pod
                  - stop
                  - --host={{ include "dwell.host" . }}
                  - --wait={{ .Values.lifecycle.withdrawalSeconds }}s
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/dwell
            - name: config
              mountPath: /etc/dwell/config
              readOnly: true
            - name: api-token
              mountPath: /etc/dwell/api
              readOnly: true
            {{- with include "dwell.tlsMount" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- if include "dwell.usesGeneratedClientCa" . }}
            - name: generated-ca
              mountPath: /etc/dwell/generated-ca
              readOnly: true
            {{- end }}
            {{- if .Values.authentication.enabled }}
            - name: credentials
              mountPath: /etc/dwell/credentials
              readOnly: true
            {{- end }}
            {{- if .Values.authentication.jwks.configMap }}
            - name: jwks
              mountPath: /etc/dwell/jwks
              readOnly: true
            {{- end }}
            {{- if .Values.push.proxy.credentialsSecret.name }}
            - name: push-proxy
              mountPath: /etc/dwell/push-proxy
              readOnly: true
            {{- end }}
            {{- if or .Values.authentication.oidc.clientSecret.name .Values.authentication.oidc.caConfigMap }}
            - name: oidc
              mountPath: /etc/dwell/oidc
              readOnly: true
            {{- end }}
            {{- with include "dwell.repositoryMounts" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with include "dwell.repositoryVolumes" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- include "dwell.configVolume" . | nindent 8 }}
        # The kubelet refreshes this token daily, but not while the pod is terminating.
        - name: api-token
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  expirationSeconds: {{ add .Values.lifecycle.terminationGracePeriodSeconds 86400 }}
        {{- with include "dwell.tlsVolume" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- if include "dwell.usesGeneratedClientCa" . }}
        - name: generated-ca
          secret:
            secretName: {{ include "dwell.caSecret" . }}
            # The servers must not get the CA's key.
            items:
              - key: tls.crt
                path: ca.crt
        {{- end }}
        {{- if .Values.authentication.enabled }}
        - name: credentials
          secret:
            secretName: {{ include "dwell.passwordSecret" . }}
            defaultMode: 0440
            items:
              - key: {{ .Values.authentication.passwordSecret.key }}
                path: password
        {{- end }}
        {{- with .Values.push.proxy.credentialsSecret }}
        {{- if .name }}
        - name: push-proxy
          secret:
            secretName: {{ .name }}
            defaultMode: 0440
            items:
              - key: {{ .key }}
                path: credentials
        {{- end }}
        {{- end }}
        {{- with .Values.authentication.oidc }}
        {{- if or .clientSecret.name .caConfigMap }}
        - name: oidc
          projected:
            defaultMode: 0440
            sources:
              {{- if .clientSecret.name }}
              - secret:
                  name: {{ .clientSecret.name }}
                  items:
                    - key: {{ .clientSecret.key }}
                      path: client-secret
              {{- end }}
              {{- if .caConfigMap }}
              - configMap:
                  name: {{ .caConfigMap }}
                  items:
                    - key: ca.crt
                      path: ca.crt
              {{- end }}
        {{- end }}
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
    - {{ include "dwell.dataClaimObject" . | indent 6 | trim }}
  {{- end }}
