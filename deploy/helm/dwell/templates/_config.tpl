{{/* The contents of dwell.toml. */}}
{{- define "dwell.config" -}}
{{- $settings := dict -}}
{{- if .Values.tls.enabled -}}
  {{- range list "client" "peer" -}}
    {{- $_ := set $settings (printf "%s_tls_certificate_file" .) "/etc/dwell/tls/tls.crt" -}}
    {{- $_ := set $settings (printf "%s_tls_key_file" .) "/etc/dwell/tls/tls.key" -}}
  {{- end -}}
  {{- $_ := set $settings "peer_tls_ca_file" "/etc/dwell/tls/ca.crt" -}}
  {{- if include "dwell.usesGeneratedClientCa" . -}}
    {{- $_ := set $settings "client_tls_ca_file" "/etc/dwell/generated-ca/ca.crt" -}}
    {{- if not (kindIs "bool" .Values.config.client_tls_certificate_required) -}}
      {{- $_ := set $settings "client_tls_certificate_required" false -}}
    {{- end -}}
  {{- else if and .Values.tls.clientCertificates (not (include "dwell.makesCertificate" .)) -}}
    {{- $_ := set $settings "client_tls_ca_file" "/etc/dwell/tls/ca.crt" -}}
  {{- end -}}
{{- end -}}
{{- with .Values.authentication -}}
  {{- if .enabled -}}
    {{- $_ := set $settings "authentication" true -}}
    {{- if not (kindIs "bool" $.Values.config.node_authentication) -}}
      {{- $_ := set $settings "node_authentication" true -}}
    {{- end -}}
    {{- /* The pods join and leave with their certificate, even if it is not an administrator's. */ -}}
    {{- $_ := set $settings "node_membership" true -}}
    {{- $_ := set $settings "initial_user" .initialUser -}}
    {{- $_ := set $settings "initial_password_file" "/etc/dwell/credentials/password" -}}
  {{- else -}}
    {{- $_ := set $settings "allow_insecure" true -}}
  {{- end -}}
  {{- if .jwks.configMap -}}
    {{- $_ := set $settings "jwks_file" "/etc/dwell/jwks/jwks.json" -}}
    {{- $_ := set $settings "jwt_issuer" .jwks.issuer -}}
    {{- $_ := set $settings "jwt_audience" .jwks.audience -}}
  {{- end -}}
  {{- if .oidc.issuer -}}
    {{- $_ := set $settings "oidc_issuer" .oidc.issuer -}}
    {{- $_ := set $settings "oidc_client_id" .oidc.clientId -}}
    {{- $atIngress := printf "https://%s/login/callback" $.Values.api.ingress.host -}}
    {{- $_ := set $settings "oidc_redirect_url" (.oidc.redirectUrl | default $atIngress) -}}
    {{- if .oidc.clientSecret.name -}}
      {{- $_ := set $settings "oidc_client_secret_file" "/etc/dwell/oidc/client-secret" -}}
    {{- end -}}
    {{- if .oidc.caConfigMap -}}
      {{- $_ := set $settings "oidc_ca_file" "/etc/dwell/oidc/ca.crt" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with .Values.push.allow -}}
  {{- $_ := set $settings "push_allow" . -}}
{{- end -}}
{{- with .Values.push.proxy.url -}}
  {{- $_ := set $settings "push_proxy" . -}}
{{- end -}}
{{- if .Values.push.proxy.credentialsSecret.name -}}
  {{- $_ := set $settings "push_proxy_credentials_file" "/etc/dwell/push-proxy/credentials" -}}
{{- end -}}
{{- with .Values.archive.url -}}
  {{- $_ := set $settings "archive_url" . -}}
  {{- with include "dwell.repositoryKeyFile" $ -}}
    {{- $_ := set $settings "archive_key_file" . -}}
  {{- end -}}
  {{- if $.Values.repository.allowUnencrypted -}}
    {{- $_ := set $settings "archive_allow_unencrypted" true -}}
  {{- end -}}
{{- end -}}
{{- range $key, $value := .Values.config -}}
  {{- /* A null value unsets the setting. */ -}}
  {{- if not (kindIs "invalid" $value) -}}
    {{- if hasKey $settings $key -}}
      {{- fail (printf "config.%s is managed by the chart; remove it from your values" $key) -}}
    {{- end -}}
    {{- $_ := set $settings $key $value -}}
  {{- end -}}
{{- end -}}
{{- /* Avoid Helm's toToml, which writes integers as floats. */ -}}
{{- range $key, $value := $settings }}
{{ $key }} = {{ if kindIs "float64" $value }}{{ int64 $value }}{{ else }}{{ toJson $value }}{{ end }}
{{- end -}}
{{- range include "dwell.jobUsers" . | fromJsonArray }}
[[certificate_users]]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end -}}
{{- end -}}
{{- range .Values.authentication.oidc.groups }}
[[oidc_groups]]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The configuration is part of the pod template, so each revision keeps its own. A change to a shared ConfigMap would
also reach pods that have not been updated. */}}
{{- define "dwell.configAnnotation" -}}
dwell.toml: |
  {{- include "dwell.config" . | trim | nindent 2 }}
{{- end -}}

{{- define "dwell.configVolume" -}}
- name: config
  downwardAPI:
    items:
      - path: dwell.toml
        fieldRef:
          fieldPath: metadata.annotations['dwell.toml']
{{- end -}}

{{/* The server's environment, which the prepare Job validates together with dwell.toml. */}}
{{- define "dwell.serverEnv" -}}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
# The zone is empty unless Kubernetes copies the node's zone label to its pods.
- name: DWELL_ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
- name: DWELL_DATA_DIR
  value: /var/lib/dwell/data
- name: DWELL_CLIENT_ADDRESS
  value: {{ printf "%s:7600" .Values.listenAddress | quote }}
{{- if .Values.amqp.enabled }}
- name: DWELL_AMQP_ADDRESS
  value: {{ printf "%s:5672" .Values.listenAddress | quote }}
{{- else }}
- name: DWELL_AMQP_ENABLED
  value: "false"
{{- end }}
- name: DWELL_PEER_ADDRESS
  value: {{ printf "%s:7601" .Values.listenAddress | quote }}
- name: DWELL_HTTP_ADDRESS
  value: {{ printf "%s:7602" .Values.listenAddress | quote }}
{{- if .Values.api.exposed }}
- name: DWELL_API_ADDRESS
  value: {{ printf "%s:7604" .Values.listenAddress | quote }}
{{- end }}
{{- with .Values.api.trustedProxies }}
- name: DWELL_TRUSTED_PROXIES
  value: {{ toJson . | quote }}
{{- end }}
{{- if .Values.api.allowedHosts }}
- name: DWELL_API_ALLOWED_HOSTS
  value: {{ include "dwell.apiAllowedHosts" . | quote }}
{{- end }}
{{- end -}}
