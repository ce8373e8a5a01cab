{{- if and .Values.outbox.enabled .Values.metrics.serviceMonitor.enabled }}
apiVersion: v1
kind: Service
metadata:
  {{- include "dwell.outboxMetadata" . | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "dwell.outboxSelector" . | nindent 4 }}
  ports:
    - name: http
      port: 7690
      targetPort: http
{{- end }}
