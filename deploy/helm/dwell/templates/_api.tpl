{{- define "dwell.apiService" -}}
{{- printf "%s-api" (include "dwell.fullname" .) -}}
{{- end -}}

{{/* The DNS names of the API's Service as a JSON array, which is empty unless the API is exposed. */}}
{{- define "dwell.apiServiceNames" -}}
{{- $names := list -}}
{{- if .Values.api.exposed -}}
  {{- $name := include "dwell.apiService" . -}}
  {{- $qualified := printf "%s.%s" $name .Release.Namespace -}}
  {{- $svc := printf "%s.svc" $qualified -}}
  {{- $names = list $name $qualified $svc (printf "%s.%s" $svc .Values.clusterDomain) -}}
{{- end -}}
{{- toJson $names -}}
{{- end -}}

{{/* `api.allowedHosts` and the names that the chart itself routes to the API, as a JSON array. */}}
{{- define "dwell.apiAllowedHosts" -}}
{{- $hosts := concat .Values.api.allowedHosts (include "dwell.apiServiceNames" . | fromJsonArray) -}}
{{- if .Values.api.ingress.enabled -}}
  {{- $hosts = append $hosts .Values.api.ingress.host -}}
{{- end -}}
{{- uniq $hosts | toJson -}}
{{- end -}}

{{/* Annotations for ingress-nginx, which preserves the Host header by default. */}}
{{- define "dwell.apiIngressAnnotations" -}}
nginx.ingress.kubernetes.io/backend-protocol: HTTPS
# The largest value of request_bytes_max.
nginx.ingress.kubernetes.io/proxy-body-size: 48m
# A receive request can wait for 60 seconds, which is also the default timeout.
nginx.ingress.kubernetes.io/proxy-read-timeout: "120"
{{- end -}}
