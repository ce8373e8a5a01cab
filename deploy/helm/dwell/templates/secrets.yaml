{{- /* These Secrets are generated once and reused by upgrades and reinstalls. Tools that render without cluster access,
such as `helm template`, would regenerate them on every run, so supply your own Secrets with those tools. */ -}}
{{- $labels := include "dwell.labels" . -}}
{{- if include "dwell.makesCertificate" . }}
{{- $name := include "dwell.tlsSecret" . }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
data:
  {{- if $kept }}
  {{- toYaml $kept.data | nindent 2 }}
  {{- else }}
  {{- $service := include "dwell.fullname" . }}
  {{- $within := printf "%s.svc" .Release.Namespace }}
  {{- $domain := printf "%s.%s" $within .Values.clusterDomain }}
  {{- $hosts := list "localhost" $service (printf "%s.%s" $service $within) (printf "%s.%s" $service $domain) (printf "*.%s.%s" (include "dwell.peers" .) $domain) }}
  {{- $authority := genCA (printf "%s authority" $service) 3650 }}
  {{- $certificate := genSignedCert "dwell-node" (list "127.0.0.1") $hosts 3650 $authority }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
{{- if and .Values.authentication.enabled (not .Values.authentication.passwordSecret.name) }}
{{- $name := include "dwell.passwordSecret" . }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace $name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- if $kept }}
  {{- toYaml $kept.data | nindent 2 }}
  {{- else }}
  {{ .Values.authentication.passwordSecret.key }}: {{ randAlphaNum 32 | b64enc }}
  {{- end }}
{{- end }}
