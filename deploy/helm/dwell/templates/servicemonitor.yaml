{{- if .Values.metrics.serviceMonitor.enabled }}
{{- $suffixes := dict "peers" "" }}
{{- if .Values.outbox.enabled }}
{{- $_ := set $suffixes "outbox" "-outbox" }}
{{- end }}
{{- range $component, $suffix := $suffixes }}
{{- with $ }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "dwell.fullname" . }}{{ $suffix }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The headless Service lists every pod exactly once, even if the pod is not ready.
  selector:
    matchLabels:
      {{- include "dwell.selector" . | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  namespaceSelector:
    matchNames: [{{ .Release.Namespace }}]
  endpoints:
    - port: http
      path: /metrics
      # Keep Dwell's `namespace` label. Series without one get the Kubernetes namespace.
      honorLabels: true
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      relabelings:
        # The default is the pod's IP address, which would start new series whenever a pod is replaced.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
        # The alerts expect this job name, and group nodes by the `cluster` label.
        - targetLabel: job
          replacement: dwell{{ $suffix }}
        - targetLabel: cluster
          replacement: {{ printf "%s/%s" .Release.Namespace (include "dwell.fullname" .) }}
{{- end }}
{{- end }}
{{- end }}
