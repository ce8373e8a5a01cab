{{- /* Skip the Job if a lookup shows that the StatefulSet is not being scaled down. */}}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "dwell.fullname" .) | default dict) }}
{{- if and .Values.prune.enabled (or (not $running) (gt (int $running) (int .Values.replicaCount))) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "dwell.fullname" . }}-prune
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: prune
  annotations:
    # The pre hook removes members while their pods still run, and aborts the scale-down if it fails. The post hook
    # removes any member that restarted and rejoined in between.
    helm.sh/hook: pre-upgrade,post-upgrade,pre-rollback,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 600
  template:
    metadata:
      labels:
        {{- include "dwell.selector" . | nindent 8 }}
        app.kubernetes.io/component: prune
    spec:
      restartPolicy: Never
      serviceAccountName: {{ include "dwell.serviceAccount" . }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "dwell.podSecurity" . | nindent 8 }}
      containers:
        - name: prune
          image: {{ include "dwell.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/dwell]
          args:
            - pod
            - prune
            - --replicas={{ .Values.replicaCount }}
            - --host={{ include "dwell.host" . }}
            - --timeout=60s
          env:
            - name: DWELL_SERVER
              value: {{ range $ordinal := until (int .Values.replicaCount) }}{{ if $ordinal }},{{ end }}{{ include "dwell.host" $ | replace "{ordinal}" (toString $ordinal) }}:7600{{ end }}
            {{- with include "dwell.clientEnv" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
          securityContext:
            {{- include "dwell.containerSecurity" . | nindent 12 }}
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 128Mi
          {{- with include "dwell.clientMounts" . | trim }}
          volumeMounts:
            {{- . | nindent 12 }}
          {{- end }}
      {{- with include "dwell.clientVolumes" . | trim }}
      volumes:
        {{- . | nindent 8 }}
      {{- end }}
{{- end }}
