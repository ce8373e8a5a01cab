apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
data:
  dwell.toml: |
    {{- /* Avoid Helm's toToml, which writes integers as floats. */}}
    {{- range $key, $value := .Values.config }}
    {{ $key }} = {{ if kindIs "float64" $value }}{{ int64 $value }}{{ else }}{{ toJson $value }}{{ end }}
    {{- end }}
    {{- if .Values.tls.enabled }}
    client_tls_certificate_file = "/etc/dwell/tls/tls.crt"
    client_tls_key_file = "/etc/dwell/tls/tls.key"
    {{- if and .Values.tls.clientCertificates (not (include "dwell.makesCertificate" .)) }}
    client_tls_ca_file = "/etc/dwell/tls/ca.crt"
    {{- end }}
    peer_tls_certificate_file = "/etc/dwell/tls/tls.crt"
    peer_tls_key_file = "/etc/dwell/tls/tls.key"
    peer_tls_ca_file = "/etc/dwell/tls/ca.crt"
    {{- end }}
    {{- if .Values.authentication.enabled }}
    authentication = true
    initial_user = {{ toJson .Values.authentication.initialUser }}
    initial_password_file = "/etc/dwell/credentials/password"
    {{- if .Values.authentication.jwks.configMap }}
    jwks_file = "/etc/dwell/jwks/jwks.json"
    jwt_issuer = {{ toJson .Values.authentication.jwks.issuer }}
    jwt_audience = {{ toJson .Values.authentication.jwks.audience }}
    {{- end }}
    {{- end }}
    {{- if not (and .Values.tls.enabled .Values.authentication.enabled) }}
    allow_insecure = true
    {{- end }}
