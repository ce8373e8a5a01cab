{{- define "dwell.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "dwell.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- else if contains (include "dwell.name" .) .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "dwell.name" .) | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "dwell.peers" -}}
{{- printf "%s-peers" (include "dwell.fullname" .) -}}
{{- end -}}

{{/* The DNS name of a pod, with a placeholder for its ordinal. */}}
{{- define "dwell.host" -}}
{{- printf "%s-{ordinal}.%s.%s.svc.%s" (include "dwell.fullname" .) (include "dwell.peers" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{- define "dwell.serviceHost" -}}
{{- printf "%s.%s.svc.%s" (include "dwell.fullname" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{/* The IANA service name of the AMQP port. */}}
{{- define "dwell.amqpService" -}}
{{- ternary "amqps" "amqp" .Values.tls.enabled -}}
{{- end -}}

{{- define "dwell.image" -}}
{{- printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) -}}
{{- end -}}

{{- define "dwell.selector" -}}
app.kubernetes.io/name: {{ include "dwell.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "dwell.labels" -}}
{{ include "dwell.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "dwell.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "dwell.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "dwell.tlsSecret" -}}
{{- if and .Values.tls.existingSecret (not .Values.tls.certManager.enabled) -}}
{{- .Values.tls.existingSecret -}}
{{- else -}}
{{- printf "%s-tls" (include "dwell.fullname" .) -}}
{{- end -}}
{{- end -}}

{{/* Non-empty if the chart generates the certificate. */}}
{{- define "dwell.makesCertificate" -}}
{{- if and .Values.tls.enabled (not .Values.tls.certManager.enabled) (not .Values.tls.existingSecret) -}}yes{{- end -}}
{{- end -}}

{{/* The optional names in a generated or cert-manager certificate, as a JSON array. */}}
{{- define "dwell.extraCertificateNames" -}}
{{- $apiNames := include "dwell.apiServiceNames" . | fromJsonArray -}}
{{- concat $apiNames (.Values.tls.extraNames | default list) | uniq | toJson -}}
{{- end -}}

{{/* Non-empty if the chart generates the initial user's password. */}}
{{- define "dwell.makesPassword" -}}
{{- if and .Values.authentication.enabled (not .Values.authentication.passwordSecret.name) -}}yes{{- end -}}
{{- end -}}

{{- define "dwell.passwordSecret" -}}
{{- default (printf "%s-admin" (include "dwell.fullname" .)) .Values.authentication.passwordSecret.name -}}
{{- end -}}

{{- define "dwell.caSecret" -}}
{{- printf "%s-ca" (include "dwell.fullname" .) -}}
{{- end -}}

{{/* Non-empty if the servers accept client certificates from the generated CA. */}}
{{- define "dwell.usesGeneratedClientCa" -}}
{{- if and (include "dwell.makesCertificate" .) .Values.authentication.enabled (not .Values.config.client_tls_ca_file) -}}yes{{- end -}}
{{- end -}}

{{/* The seconds that a pod needs to transfer leadership, leave the Service and shut down. */}}
{{- define "dwell.shutdownSeconds" -}}
{{- $timeout := .Values.config.shutdown_timeout_ms | default 10000 -}}
{{- add .Values.lifecycle.withdrawalSeconds 20 (div (int $timeout) 1000) -}}
{{- end -}}

{{/* A NetworkPolicy egress rule for a value with `ports` and `peers`. */}}
{{- define "dwell.egress" -}}
- ports:
    {{- range .ports }}
    - port: {{ . }}
      protocol: TCP
    {{- end }}
  {{- with .peers }}
  to:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}
