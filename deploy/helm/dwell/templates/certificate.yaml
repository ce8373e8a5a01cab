{{- if and .Values.tls.enabled .Values.tls.certManager.enabled }}
{{- $service := include "dwell.fullname" . }}
{{- $peers := include "dwell.peers" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
spec:
  secretName: {{ include "dwell.tlsSecret" . }}
  duration: {{ .Values.tls.certManager.duration }}
  renewBefore: {{ .Values.tls.certManager.renewBefore }}
  commonName: {{ $service }}
  dnsNames:
    - {{ $service }}
    - {{ printf "%s.%s" $service .Release.Namespace }}
    - {{ printf "%s.%s.svc" $service .Release.Namespace }}
    - {{ printf "%s.%s.svc.%s" $service .Release.Namespace .Values.clusterDomain }}
    - {{ printf "*.%s.%s.svc.%s" $peers .Release.Namespace .Values.clusterDomain | quote }}
    {{- $addresses := list }}
    {{- range include "dwell.extraCertificateNames" . | fromJsonArray }}
    {{- if regexMatch "^[0-9.]+$|:" . }}
    {{- $addresses = append $addresses . }}
    {{- else }}
    - {{ quote . }}
    {{- end }}
    {{- end }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  # Each node acts as both a TLS server and a TLS client for its peers.
  usages: [server auth, client auth, digital signature]
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  issuerRef:
    kind: {{ .Values.tls.certManager.issuerRef.kind }}
    name: {{ required "tls.certManager.issuerRef.name is required when cert-manager is enabled" .Values.tls.certManager.issuerRef.name }}
{{- end }}
