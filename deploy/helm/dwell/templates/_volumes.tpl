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
  {{- with .Values.persistence.storageClass }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.persistence.size | quote }}
{{- end -}}

{{/* Converts YAML to JSON for a container argument, in which Kubernetes would expand $(NAME). */}}
{{- define "dwell.jsonArgument" -}}
{{ fromYaml . | toJson | replace "$" "$$" }}
{{- end -}}
