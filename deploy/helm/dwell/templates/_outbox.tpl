{{- define "dwell.outboxSelector" -}}
{{ include "dwell.selector" . }}
app.kubernetes.io/component: outbox
{{- end -}}

{{- define "dwell.outboxMetadata" -}}
name: {{ include "dwell.fullname" . }}-outbox
namespace: {{ .Release.Namespace }}
labels:
  {{- include "dwell.labels" . | nindent 2 }}
  app.kubernetes.io/component: outbox
{{- end -}}

{{- define "dwell.checkOutbox" -}}
{{- if not .Values.outbox.databaseSecret.name -}}
{{- fail "outbox.enabled requires outbox.databaseSecret.name, a Secret with the PostgreSQL URL" -}}
{{- end -}}
{{- include "dwell.checkClient" (list . "outbox") -}}
{{- end -}}
