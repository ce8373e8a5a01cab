{{- if .Values.outbox.enabled }}
{{- include "dwell.checkOutbox" . }}
{{- $outbox := .Values.outbox }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "dwell.outboxMetadata" . | nindent 2 }}
spec:
  replicas: {{ $outbox.replicas }}
  selector:
    matchLabels:
      {{- include "dwell.outboxSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "dwell.outboxSelector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # Whoever can insert a row acts as the relay, so it has neither the servers' account nor their key.
      automountServiceAccountToken: false
      {{- include "dwell.pod" . | nindent 6 }}
      containers:
        - name: outbox
          {{- include "dwell.container" . | nindent 10 }}
          args:
            - outbox
            - --log-format=json
          env:
            {{- include "dwell.clientEnv" (list . "outbox") | nindent 12 }}
            - name: DWELL_NAMESPACE
              value: {{ $outbox.namespace | quote }}
            - name: DWELL_OUTBOX_DATABASE_URL
              valueFrom:
                secretKeyRef:
                  {{- toYaml $outbox.databaseSecret | nindent 18 }}
            {{- if $outbox.databaseCaSecret }}
            - name: DWELL_OUTBOX_DATABASE_CA
              value: /etc/dwell/database/ca.crt
            {{- end }}
            {{- if $outbox.databaseTlsSecret }}
            - name: PGSSLCERT
              value: /etc/dwell/database-tls/tls.crt
            - name: PGSSLKEY
              value: /etc/dwell/database-tls/tls.key
            {{- end }}
            - name: DWELL_OUTBOX_SCHEMA
              value: {{ $outbox.schema | quote }}
            - name: DWELL_OUTBOX_METRICS_LISTEN
              value: {{ printf "%s:7690" .Values.listenAddress | quote }}
          ports:
            - name: http
              containerPort: 7690
          {{- /* /healthz fails while rows need an operator, which neither a restart nor a stalled rollout would fix. */}}
          {{- range list "readinessProbe" "livenessProbe" }}
          {{ . }}:
            httpGet:
              path: /metrics
              port: http
            timeoutSeconds: 5
          {{- end }}
          resources:
            {{- toYaml $outbox.resources | nindent 12 }}
      {{- if or .Values.tls.enabled $outbox.databaseCaSecret $outbox.databaseTlsSecret }}
          volumeMounts:
            {{- include "dwell.tlsMount" . | trim | nindent 12 }}
            {{- if $outbox.databaseCaSecret }}
            - name: database
              mountPath: /etc/dwell/database
              readOnly: true
            {{- end }}
            {{- if $outbox.databaseTlsSecret }}
            - name: database-tls
              mountPath: /etc/dwell/database-tls
              readOnly: true
            {{- end }}
      volumes:
        {{- include "dwell.clientTlsVolume" (list . "outbox") | trim | nindent 8 }}
        {{- with $outbox.databaseCaSecret }}
        - name: database
          secret:
            secretName: {{ . | quote }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
        {{- with $outbox.databaseTlsSecret }}
        - name: database-tls
          secret:
            defaultMode: 0440
            secretName: {{ . | quote }}
            items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
        {{- end }}
      {{- end }}
{{- end }}
