{{/* Rejects invalid combinations of values at render time. The prepare Job runs the checks that need the cluster. */}}
{{- define "dwell.check" -}}
{{- if and (gt (int .Values.replicaCount) 1) (eq (int (required "bootstrapNodes must be set" .Values.bootstrapNodes)) 1) -}}
{{- fail "bootstrapNodes is 1, but a cluster of several pods needs at least 3; a single bootstrap node that loses its data could form a second cluster while the others are unreachable" -}}
{{- end -}}
{{- $needed := include "dwell.shutdownSeconds" . -}}
{{- if lt (int .Values.lifecycle.terminationGracePeriodSeconds) (int $needed) -}}
{{- fail (printf "lifecycle.terminationGracePeriodSeconds must be at least %v to cover the leadership transfer (20 s), lifecycle.withdrawalSeconds and config.shutdown_timeout_ms" $needed) -}}
{{- end -}}
{{- include "dwell.checkApi" . -}}
{{- if and (not .Values.insecure) (not (and .Values.tls.enabled .Values.authentication.enabled)) -}}
{{- fail "disabling tls.enabled or authentication.enabled gives full access to anyone who can reach the ports; set `insecure: true` if the network is trusted" -}}
{{- end -}}
{{- if and .Values.tls.extraNames (not (or (include "dwell.makesCertificate" .) (and .Values.tls.enabled .Values.tls.certManager.enabled))) -}}
{{- fail "tls.extraNames requires a generated or cert-manager certificate; with tls.existingSecret, add the names to that certificate" -}}
{{- end -}}
{{- include "dwell.checkRepositories" . -}}
{{- if and .Values.authentication.enabled (not .Values.tls.enabled) -}}
{{- fail "authentication.enabled requires tls.enabled, because passwords would otherwise be sent in plaintext" -}}
{{- end -}}
{{- with .Values.authentication.oidc -}}
{{- if and (or .issuer .clientId .groups) (not (and .issuer .clientId .groups)) -}}
{{- fail "authentication.oidc: issuer, clientId and groups must be set together" -}}
{{- end -}}
{{- if and .issuer (not $.Values.authentication.enabled) -}}
{{- fail "authentication.oidc requires authentication.enabled" -}}
{{- end -}}
{{- if and .issuer (not (or .redirectUrl $.Values.api.ingress.enabled)) -}}
{{- fail "authentication.oidc.redirectUrl is required without api.ingress" -}}
{{- end -}}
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
{{- range $key := list "node_id" "data_dir" "cluster_id_file" "client_address" "amqp_enabled" "amqp_address" "peer_address" "http_address" "api_address" "api_allowed_hosts" "trusted_proxies" "members" "join" "join_hosts" "authentication" "node_membership" "certificate_users" "initial_user" "initial_password_file" "jwks_file" "jwt_issuer" "jwt_audience" "oidc_issuer" "oidc_client_id" "oidc_redirect_url" "oidc_groups" "archive_url" "archive_allow_unencrypted" "push_allow" "push_proxy" -}}
{{- if hasKey $.Values.config $key -}}
{{- fail (printf "config.%s is managed by the chart; remove it from your values" $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "dwell.checkApi" -}}
{{- if and .Values.api.exposed (not (and .Values.tls.enabled .Values.authentication.enabled)) -}}
{{- fail "api.exposed requires tls.enabled and authentication.enabled; without them, use `kubectl port-forward`" -}}
{{- end -}}
{{- $settings := include "dwell.config" . -}}
{{- if and .Values.api.exposed (contains "api_enabled = false" $settings) -}}
{{- fail "api.exposed conflicts with `config.api_enabled: false`" -}}
{{- end -}}
{{- if .Values.api.ingress.enabled -}}
{{- if not .Values.api.exposed -}}
{{- fail "api.ingress.enabled requires api.exposed" -}}
{{- end -}}
{{- /* A certificate for the controller is no solution: anonymous requests would authenticate as its user. */ -}}
{{- $optional := contains "client_tls_certificate_required = false" $settings -}}
{{- if and (contains "client_tls_ca_file = " $settings) (not $optional) -}}
{{- fail "api.ingress cannot forward client certificates; set `config.client_tls_certificate_required: false`" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "dwell.checkRepositories" -}}
{{- with .Values.restore -}}
{{- if and (or .backup .time .omit) (not .url) -}}
{{- fail "restore.backup, restore.time and restore.omit require restore.url" -}}
{{- end -}}
{{- if and .backup .time -}}
{{- fail "restore.backup conflicts with restore.time; set only one" -}}
{{- end -}}
{{- if and .url (eq (trimSuffix "/" .url) (trimSuffix "/" ($.Values.archive.url | default ""))) -}}
{{- fail "archive.url must differ from restore.url, because a restored cluster writes a new archive" -}}
{{- end -}}
{{- end -}}
{{- range $section := list "archive" "backup" -}}
{{- $url := (get $.Values $section | default dict).url | default "" -}}
{{- $hasKey := or $.Values.repository.keySecret (and (eq $section "archive") $.Values.config.archive_key_file) -}}
{{- if and (regexMatch "^(s3|gs|az)://" $url) (not (or $hasKey $.Values.repository.allowUnencrypted)) -}}
{{- fail (printf "%s.url is a bucket, and anyone who can read it would get the messages, password hashes and signing secrets; set repository.keySecret, or set `repository.allowUnencrypted: true`" $section) -}}
{{- end -}}
{{- end -}}
{{- /* On the data volume, each pod would have its own part of the repository, and lose it with the data. */ -}}
{{- range $section := list "archive" "backup" "restore" -}}
{{- $path := (get $.Values $section | default dict).url | default "" | trimPrefix "file://" -}}
{{- $isMounted := false -}}
{{- range $.Values.extraVolumeMounts -}}
{{- $isMounted = or $isMounted (hasPrefix (printf "%s/" (clean .mountPath)) (printf "%s/" (clean $path))) -}}
{{- end -}}
{{- if and (hasPrefix "/" $path) (not $isMounted) -}}
{{- fail (printf "%s.url is the directory %s, which must be on a shared volume in extraVolumeMounts" $section $path) -}}
{{- end -}}
{{- end -}}
{{- end -}}
