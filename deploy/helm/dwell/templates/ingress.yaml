{{- $ingress := .Values.api.ingress }}
{{- if $ingress.enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "dwell.apiService" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: api
  annotations:
    {{- $defaults := include "dwell.apiIngressAnnotations" . | fromYaml }}
    {{- mergeOverwrite $defaults ($ingress.annotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  # TLS is not optional, because requests carry credentials.
  tls:
    - hosts: [{{ required "api.ingress.host is required when the Ingress is enabled" $ingress.host | quote }}]
      {{- with $ingress.tlsSecret }}
      secretName: {{ . }}
      {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "dwell.apiService" . }}
                port:
                  name: https
{{- end }}
