{{- if .Values.backup.enabled }}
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
      # A Job that cannot start must fail eventually, or it would silently block all later backups.
      activeDeadlineSeconds: 86400
      template:
        metadata:
          labels:
            {{- include "dwell.selector" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "dwell.taskPod" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "dwell.taskContainer" . | nindent 14 }}
              args: [pod, backup, --directory=/backups, --keep={{ int64 .Values.backup.keep }}]
              env:
                {{- include "dwell.taskEnv" . | nindent 16 }}
              volumeMounts:
                - name: backups
                  mountPath: /backups
                {{- with include "dwell.tlsMount" . | trim }}
                {{- . | nindent 16 }}
                {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ include "dwell.backupClaim" . | quote }}
            {{- with include "dwell.tlsVolume" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
{{- end }}
