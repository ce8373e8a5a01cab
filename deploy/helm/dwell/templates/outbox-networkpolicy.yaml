{{- if and .Values.outbox.enabled .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "dwell.outboxMetadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "dwell.outboxSelector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  {{- with .Values.networkPolicy.monitoring }}
  ingress:
    - ports:
        - port: http
      from:
        {{- toYaml . | nindent 8 }}
  {{- end }}
  egress:
    - ports:
        - port: 7600
      to:
        - podSelector:
            matchLabels:
              {{- include "dwell.selector" . | nindent 14 }}
              app.kubernetes.io/component: server
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    {{- include "dwell.egress" .Values.networkPolicy.database | nindent 4 }}
{{- end }}
