{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The peers' service has every pod, ready or not, and has each once.
  selector:
    matchLabels:
      {{- include "dwell.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  namespaceSelector:
    matchNames: [{{ .Release.Namespace }}]
  endpoints:
    - port: http
      path: /metrics
      # `namespace` is Dwell's where a series has one, and Kubernetes' elsewhere.
      honorLabels: true
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      relabelings:
        # The alerts ask for the job by this name, and for the nodes of a cluster by that.
        - targetLabel: job
          replacement: dwell
        - targetLabel: cluster
          replacement: {{ printf "%s/%s" .Release.Namespace (include "dwell.fullname" .) }}
{{- end }}
