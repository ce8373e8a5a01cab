{{- define "dwell.backupContainer" -}}
{{ include "dwell.taskContainer" . }}
{{- include "dwell.repositoryEnvFrom" . }}
env:
  {{- include "dwell.clientEnv" (list . "backup") | nindent 2 }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with print (include "dwell.tlsMount" .) (include "dwell.repositoryMounts" .) | trim }}
volumeMounts:
  {{- . | nindent 2 }}
{{- end }}
{{- end -}}

{{- if .Values.backup.url }}
{{- include "dwell.checkClient" (list . "backup") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "dwell.fullname" . }}-backup
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: backup
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # This status means that a namespace has lost partitions. A retry would only write another such backup. Nothing is
      # pruned, which preserves the backups that have the whole namespace.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes:
              containerName: create
              operator: In
              values: [4]
            # The schema of Kubernetes 1.27 requires this field.
            onPodConditions: []
      # A Job that cannot start must fail eventually, or it would silently block all later backups.
      activeDeadlineSeconds: 86400
      template:
        metadata:
          labels:
            {{- include "dwell.selector" . | nindent 12 }}
            app.kubernetes.io/component: backup
            {{- with .Values.podLabels }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        spec:
          {{- include "dwell.taskPod" . | nindent 10 }}
          # Old backups are deleted only after the new one is complete.
          initContainers:
            - name: create
              {{- include "dwell.backupContainer" . | nindent 14 }}
              args:
                - backup
                - create
                - {{ printf "--to=%s" .Values.backup.url | quote }}
                {{- with include "dwell.repositoryKeyFile" . }}
                - --key-file={{ . }}
                {{- end }}
                {{- if .Values.repository.allowUnencrypted }}
                - --allow-unencrypted
                {{- end }}
          containers:
            - name: prune
              {{- include "dwell.backupContainer" . | nindent 14 }}
              args:
                - backup
                - prune
                - {{ .Values.backup.url | quote }}
                - --keep={{ int64 .Values.backup.keep }}
                {{- with include "dwell.repositoryKeyFile" . }}
                - --key-file={{ . }}
                {{- end }}
          {{- with print (include "dwell.clientTlsVolume" (list . "backup")) (include "dwell.repositoryVolumes" .) | trim }}
          volumes:
            {{- . | nindent 12 }}
          {{- end }}
{{- end }}
