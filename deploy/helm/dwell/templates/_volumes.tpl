{{- define "dwell.dataClaimObject" -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data
  labels:
    {{- include "dwell.selector" . | nindent 4 }}
  {{- with .Values.persistence.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  accessModes: [ReadWriteOnce]
  {{- include "dwell.claimStorage" .Values.persistence | trim | nindent 2 }}
{{- end -}}

{{/* The claim has no instance label, because Argo CD would prune it as an object that has left the release. */}}
{{- define "dwell.backupClaimObject" -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "dwell.backupClaim" . }}
spec:
  accessModes: [{{ .Values.backup.accessMode }}]
  {{- include "dwell.claimStorage" .Values.backup | trim | nindent 2 }}
{{- end -}}

{{- define "dwell.claimStorage" -}}
{{- with .storageClass }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ .size | quote }}
{{- end -}}

{{/* Converts YAML to JSON for a container argument, in which Kubernetes would expand $(NAME). */}}
{{- define "dwell.jsonArgument" -}}
{{ fromYaml . | toJson | replace "$" "$$" }}
{{- end -}}

{{- define "dwell.restoreSource" -}}
/backups{{ with .Values.restore.backup }}/{{ . }}{{ end }}
{{- end -}}

{{- define "dwell.restoreMount" -}}
- name: restore
  mountPath: /backups
  readOnly: true
{{- end -}}

{{- define "dwell.restoreVolume" -}}
- name: restore
  persistentVolumeClaim:
    claimName: {{ .Values.restore.claim | quote }}
    readOnly: true
{{- end -}}
