{{- if .Values.metrics.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    {{- with .Values.metrics.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $groups := (.Files.Get "files/dwell.rules.yaml" | fromYaml).groups }}
  {{- if .Values.metrics.prometheusRule.causes }}
  {{- $groups = concat $groups (.Files.Get "files/dwell-causes.rules.yaml" | fromYaml).groups }}
  {{- end }}
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
