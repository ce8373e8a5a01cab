{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "dwell.selector" . | nindent 6 }}
      app.kubernetes.io/component: server
  policyTypes: [Ingress, Egress]
  ingress:
    # Allow traffic between the release's pods. They use the HTTP port to query each other's bootstrap status.
    - from:
        - podSelector:
            matchLabels:
              {{- include "dwell.selector" . | nindent 14 }}
      ports:
        - port: client
        - port: peer
        - port: http
    {{- with .Values.networkPolicy.clients }}
    - ports:
        - port: client
        {{- if $.Values.amqp.enabled }}
        - port: amqp
        {{- end }}
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- $policy := .Values.networkPolicy }}
    {{- $apiClients := concat ($policy.clients | default list) ($policy.apiClients | default list) }}
    {{- if and .Values.api.exposed $apiClients }}
    - ports:
        - port: api
      from:
        {{- toYaml $apiClients | nindent 8 }}
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports:
        - port: http
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "dwell.selector" . | nindent 14 }}
              app.kubernetes.io/component: server
    # Allow DNS to any destination, so that pods can resolve their peers.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # Allow access to the Kubernetes API server.
    {{- include "dwell.egress" .Values.networkPolicy.apiServer | nindent 4 }}
    {{- if .Values.authentication.oidc.issuer }}
    # Allow access to the identity provider.
    {{- include "dwell.egress" .Values.networkPolicy.identityProvider | nindent 4 }}
    {{- end }}
    {{- if or .Values.archive.url (.Values.restore).url }}
    # Allow access to the object store.
    {{- include "dwell.egress" .Values.networkPolicy.objectStore | nindent 4 }}
    {{- if .Values.repository.workloadIdentity }}
    # Allow access to the link-local services from which GKE and EKS Pod Identity issue credentials.
    - ports:
        - port: 80
          protocol: TCP
        - port: 988
          protocol: TCP
      to:
        - ipBlock:
            cidr: 169.254.0.0/16
    {{- end }}
    {{- end }}
    {{- if .Values.push.allow }}
    # Allow requests to the endpoints of push queues.
    {{- include "dwell.egress" .Values.networkPolicy.push | nindent 4 }}
    {{- with .Values.push.proxy.url }}
    {{- $port := regexFind "[0-9]+$" . | atoi }}
    {{- include "dwell.egress" (dict "ports" (list $port) "peers" $.Values.networkPolicy.push.peers) | nindent 4 }}
    {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.collectors }}
    # Allow trace export to the collector on any port.
    - to:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
