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

{{/* Non-empty if the chart generates the relay's client certificate. */}}
{{- define "dwell.makesOutboxCertificate" -}}
{{- with .Values.outbox -}}
{{- if and .enabled (include "dwell.usesGeneratedClientCa" $) (not (or .tlsSecret .passwordSecret)) -}}yes{{- end -}}
{{- end -}}
{{- end -}}

{{/* The Secret with the relay's client certificate, if it has one. */}}
{{- define "dwell.outboxTlsSecret" -}}
{{- if include "dwell.makesOutboxCertificate" . -}}
{{- printf "%s-client-%s" (include "dwell.fullname" .) .Values.outbox.user -}}
{{- else -}}
{{- .Values.outbox.tlsSecret | default "" -}}
{{- end -}}
{{- end -}}

{{/* The users that get a generated client certificate, as a JSON array. */}}
{{- define "dwell.clientUsers" -}}
{{- $users := .Values.tls.clientUsers | default list -}}
{{- if include "dwell.makesOutboxCertificate" . -}}
{{- $users = append $users .Values.outbox.user -}}
{{- end -}}
{{- uniq $users | toJson -}}
{{- end -}}

{{- define "dwell.checkOutbox" -}}
{{- $hasCertificate := include "dwell.outboxTlsSecret" . -}}
{{- if not .Values.outbox.databaseSecret.name -}}
{{- fail "outbox.enabled requires outbox.databaseSecret.name, a Secret with the PostgreSQL URL" -}}
{{- end -}}
{{- if and .Values.authentication.enabled (not (or $hasCertificate .Values.outbox.passwordSecret)) -}}
{{- fail "the chart cannot issue a certificate for the outbox relay; set outbox.tlsSecret or outbox.passwordSecret" -}}
{{- end -}}
{{- $config := include "dwell.config" . -}}
{{- $isRequired := and (contains "client_tls_ca_file =" $config) (not (contains "client_tls_certificate_required = false" $config)) -}}
{{- if and $isRequired (not $hasCertificate) -}}
{{- fail "the servers require client certificates; set outbox.tlsSecret" -}}
{{- end -}}
{{- end -}}
