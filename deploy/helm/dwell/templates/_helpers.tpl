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

{{- define "dwell.passwordSecret" -}}
{{- default (printf "%s-admin" (include "dwell.fullname" .)) .Values.authentication.passwordSecret.name -}}
{{- end -}}

{{/* Environment for CLI commands in the pods. If clientEnv sets a user, the initial user's password file is omitted,
because it would take precedence over DWELL_PASSWORD. */}}
{{- define "dwell.clientEnv" -}}
{{- $named := list -}}
{{- range .Values.clientEnv -}}
{{- $named = append $named .name -}}
{{- end -}}
{{- if .Values.tls.enabled }}
- name: DWELL_TLS_CA
  value: /etc/dwell/tls/ca.crt
- name: DWELL_TLS_CERTIFICATE
  value: /etc/dwell/tls/tls.crt
- name: DWELL_TLS_KEY
  value: /etc/dwell/tls/tls.key
{{- end }}
{{- if and .Values.authentication.enabled (not (has "DWELL_USER" $named)) }}
- name: DWELL_USER
  value: {{ .Values.authentication.initialUser | quote }}
- name: DWELL_PASSWORD_FILE
  value: /etc/dwell/credentials/password
{{- end }}
{{- with .Values.clientEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Credentials for CLI commands. They are mounted as directories, so that Secret updates reach running pods. */}}
{{- define "dwell.clientMounts" -}}
{{- if .Values.tls.enabled }}
- name: tls
  mountPath: /etc/dwell/tls
  readOnly: true
{{- end }}
{{- if .Values.authentication.enabled }}
- name: credentials
  mountPath: /etc/dwell/credentials
  readOnly: true
{{- end }}
{{- end -}}

{{- define "dwell.clientVolumes" -}}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "dwell.tlsSecret" . }}
    defaultMode: 0440
{{- end }}
{{- if .Values.authentication.enabled }}
- name: credentials
  secret:
    secretName: {{ include "dwell.passwordSecret" . }}
    defaultMode: 0440
    items:
      - key: {{ .Values.authentication.passwordSecret.key }}
        path: password
{{- end }}
{{- end -}}

{{- define "dwell.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
# Changing ownership is slow on a large volume and is only needed once.
fsGroupChangePolicy: OnRootMismatch
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{- define "dwell.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end -}}

{{/* Rejects invalid combinations of values at render time. */}}
{{- define "dwell.check" -}}
{{- if and .Release.IsInstall (lt (int .Values.replicaCount) (int (include "dwell.bootstrapNodes" .))) -}}
{{- fail (printf "bootstrapNodes (%v) must not exceed replicaCount (%v), because all bootstrap nodes must run to form the cluster" (include "dwell.bootstrapNodes" .) .Values.replicaCount) -}}
{{- end -}}
{{- if and (gt (int .Values.replicaCount) 1) (eq (int (include "dwell.bootstrapNodes" .)) 1) -}}
{{- fail "bootstrapNodes is 1, but a cluster of several pods needs at least 3; a single bootstrap node that loses its data could form a second cluster while the others are unreachable" -}}
{{- end -}}
{{- $needed := add .Values.lifecycle.withdrawalSeconds 20 (div (int (coalesce .Values.config.shutdown_timeout_ms .Values.config.stop_timeout_ms 10000)) 1000) -}}
{{- if lt (int .Values.lifecycle.terminationGracePeriodSeconds) (int $needed) -}}
{{- fail (printf "lifecycle.terminationGracePeriodSeconds must be at least %v to cover the leadership transfer (20 s), lifecycle.withdrawalSeconds and config.shutdown_timeout_ms" $needed) -}}
{{- end -}}
{{- $named := list -}}
{{- range .Values.clientEnv -}}
{{- $named = append $named .name -}}
{{- end -}}
{{- range $key := list "DWELL_SERVER" "DWELL_TLS_CA" "DWELL_TLS_CERTIFICATE" "DWELL_TLS_KEY" "DWELL_PASSWORD_FILE" "DWELL_TOKEN_FILE" -}}
{{- if has $key $named -}}
{{- fail (printf "%s is managed by the chart; remove it from clientEnv" $key) -}}
{{- end -}}
{{- end -}}
{{- if ne (has "DWELL_USER" $named) (has "DWELL_PASSWORD" $named) -}}
{{- fail "clientEnv: DWELL_USER and DWELL_PASSWORD must be set together" -}}
{{- end -}}
{{- if and (not .Values.insecure) (not (and .Values.tls.enabled .Values.authentication.enabled)) -}}
{{- fail "disabling tls.enabled or authentication.enabled gives full access to anyone who can reach the ports; set `insecure: true` if the network is trusted" -}}
{{- end -}}
{{- if and .Release.IsUpgrade .Values.tls.enabled -}}
{{- /* Nodes with TLS cannot communicate with nodes without it, so a rolling update cannot enable TLS. */ -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "dwell.fullname" .) -}}
{{- $settings := lookup "v1" "ConfigMap" .Release.Namespace (include "dwell.fullname" .) -}}
{{- if and $running $settings (gt (int (dig "status" "replicas" 0 $running)) 0) (not (contains "peer_tls_ca_file" (dig "data" "dwell.toml" "" $settings))) -}}
{{- fail "tls.enabled: cannot enable TLS while pods without TLS are running; stop all pods first (see docs/operations/kubernetes.md), or set `insecure: true`, `tls.enabled: false` and `authentication.enabled: false`" -}}
{{- end -}}
{{- end -}}
{{- if and .Values.authentication.enabled (not .Values.tls.enabled) -}}
{{- fail "authentication.enabled requires tls.enabled, because passwords would otherwise be sent in plaintext" -}}
{{- end -}}
{{- with .Values.authentication.jwks -}}
{{- if and .configMap (not $.Values.authentication.enabled) -}}
{{- fail "authentication.jwks requires authentication.enabled" -}}
{{- end -}}
{{- if and (or .issuer .audience) (not .configMap) -}}
{{- fail "authentication.jwks: issuer and audience require configMap" -}}
{{- end -}}
{{- if and .configMap (not (and .issuer .audience)) -}}
{{- fail "authentication.jwks: issuer and audience are required when configMap is set" -}}
{{- end -}}
{{- end -}}
{{- range $key := list "node_id" "data_dir" "client_address" "amqp_enabled" "amqp_address" "peer_address" "http_address" "members" "join" "authentication" "initial_user" "initial_password_file" "jwks_file" "jwt_issuer" "jwt_audience" -}}
{{- if hasKey $.Values.config $key -}}
{{- fail (printf "config.%s is managed by the chart; remove it from your values" $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* `founders` is the v0.1.0 name. It takes precedence, because `bootstrapNodes` always has a default. */}}
{{- define "dwell.bootstrapNodes" -}}
{{- .Values.founders | default .Values.bootstrapNodes | required "bootstrapNodes must be set" -}}
{{- end -}}
