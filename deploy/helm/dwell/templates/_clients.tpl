{{/*
The credentials of the chart's own clients: the backup and apply Jobs, the test pod and the outbox relay. None of them
gets the nodes' key. Unless noted, a template takes `list $ SECTION`, where SECTION names values with `user`, `tlsSecret` and
`passwordSecret`.
*/}}

{{/* Non-empty if the chart generates the client's certificate. */}}
{{- define "dwell.makesClientCertificate" -}}
{{- $root := first . -}}
{{- $client := get $root.Values (last .) -}}
{{- if and (include "dwell.usesGeneratedClientCa" $root) (not (or $client.tlsSecret $client.passwordSecret)) -}}yes{{- end -}}
{{- end -}}

{{/* The Secret with the client's certificate, if it has one. */}}
{{- define "dwell.clientTlsSecret" -}}
{{- $root := first . -}}
{{- $client := get $root.Values (last .) -}}
{{- if include "dwell.makesClientCertificate" . -}}
{{- printf "%s-client-%s" (include "dwell.fullname" $root) $client.user -}}
{{- else -}}
{{- $client.tlsSecret | default "" -}}
{{- end -}}
{{- end -}}

{{/* The reason why the client cannot log in, if there is one. */}}
{{- define "dwell.clientProblem" -}}
{{- $root := first . -}}
{{- $section := last . -}}
{{- $config := include "dwell.config" $root -}}
{{- if include "dwell.clientTlsSecret" . -}}
{{- else if and (contains "client_tls_ca_file =" $config) (not (contains "client_tls_certificate_required = false" $config)) -}}
the servers require client certificates; set {{ $section }}.tlsSecret
{{- else if and $root.Values.authentication.enabled (not (get $root.Values $section).passwordSecret) -}}
the chart cannot issue client certificates; set {{ $section }}.tlsSecret or {{ $section }}.passwordSecret
{{- end -}}
{{- end -}}

{{- define "dwell.checkClient" -}}
{{- with include "dwell.clientProblem" . -}}
{{- fail . -}}
{{- end -}}
{{- end -}}

{{/* The environment with which the client connects through the Service. */}}
{{- define "dwell.clientEnv" -}}
{{- $root := first . -}}
{{- $client := get $root.Values (last .) -}}
- name: DWELL_SERVER
  value: {{ include "dwell.serviceHost" $root }}:7600
{{- if include "dwell.clientTlsSecret" . }}
{{- include "dwell.tlsEnv" $root }}
{{- else if $root.Values.tls.enabled }}
- name: DWELL_TLS_CA
  value: /etc/dwell/tls/ca.crt
{{- end }}
{{- with $client.passwordSecret }}
- name: DWELL_USER
  value: {{ $client.user | quote }}
- name: DWELL_PASSWORD
  valueFrom:
    secretKeyRef:
      name: {{ . | quote }}
      key: password
{{- end }}
{{- end -}}

{{- define "dwell.clientTlsVolume" -}}
{{- $root := first . -}}
{{- if $root.Values.tls.enabled }}
- name: tls
  secret:
    defaultMode: 0440
    {{- with include "dwell.clientTlsSecret" . }}
    secretName: {{ . | quote }}
    {{- else }}
    secretName: {{ include "dwell.tlsSecret" $root }}
    items: [{key: ca.crt, path: ca.crt}]
    {{- end }}
{{- end }}
{{- end -}}

{{/* The users that the servers create for the Jobs with a generated certificate, as a JSON array. Takes `$`. */}}
{{- define "dwell.jobUsers" -}}
{{- $users := list -}}
{{- if include "dwell.makesClientCertificate" (list . "test") -}}
{{- $queues := "dwell-test-.*" -}}
{{- $users = append $users (dict "name" .Values.test.user "configure" $queues "write" $queues "read" $queues) -}}
{{- end -}}
{{- if and .Values.backup.url (include "dwell.makesClientCertificate" (list . "backup")) -}}
{{- $users = append $users (dict "name" .Values.backup.user "backup" true) -}}
{{- end -}}
{{- $isInDefault := eq .Values.apply.namespace "default" -}}
{{- if and .Values.apply.file $isInDefault (include "dwell.makesClientCertificate" (list . "apply")) -}}
{{- $users = append $users (dict "name" .Values.apply.user "configure" ".*" "write" ".*" "read" ".*") -}}
{{- end -}}
{{- toJson $users -}}
{{- end -}}

{{/* The users that get a generated client certificate, as a JSON array. Takes `$`. */}}
{{- define "dwell.clientUsers" -}}
{{- $users := .Values.tls.clientUsers | default list -}}
{{- if and .Values.outbox.enabled (include "dwell.makesClientCertificate" (list . "outbox")) -}}
{{- $users = append $users .Values.outbox.user -}}
{{- end -}}
{{- if and .Values.apply.file (include "dwell.makesClientCertificate" (list . "apply")) -}}
{{- $users = append $users .Values.apply.user -}}
{{- end -}}
{{- range include "dwell.jobUsers" . | fromJsonArray -}}
{{- $users = append $users .name -}}
{{- end -}}
{{- uniq $users | toJson -}}
{{- end -}}
