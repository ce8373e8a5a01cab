{{- if .Values.api.exposed }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dwell.apiService" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: api
  {{- with .Values.api.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.api.service.type }}
  selector:
    {{- include "dwell.selector" . | nindent 4 }}
    app.kubernetes.io/component: server
  ports:
    - name: https
      port: 7604
      targetPort: api
      appProtocol: https
{{- end }}
