{{- define "dwell.applySpec" -}}
# The servers may still be starting, and each attempt continues the previous one.
backoffLimit: 8
activeDeadlineSeconds: 1800
template:
  metadata:
    annotations:
      checksum/file: {{ sha256sum .Values.apply.file | quote }}
    labels:
      {{- include "dwell.selector" . | nindent 6 }}
      app.kubernetes.io/component: apply
      {{- with .Values.podLabels }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
  spec:
    {{- include "dwell.taskPod" . | nindent 4 }}
    containers:
      - name: apply
        {{- include "dwell.taskContainer" . | nindent 8 }}
        args:
          - apply
          - /etc/dwell/apply/dwell.yaml
          {{- if .Values.apply.prune }}
          - --prune
          {{- end }}
        env:
          {{- include "dwell.clientEnv" (list . "apply") | nindent 10 }}
          - name: DWELL_NAMESPACE
            value: {{ .Values.apply.namespace | quote }}
        {{- with .Values.apply.envSecret }}
        envFrom:
          - secretRef:
              name: {{ . | quote }}
        {{- end }}
        volumeMounts:
          - name: file
            mountPath: /etc/dwell/apply
            readOnly: true
          {{- with include "dwell.tlsMount" . | trim }}
          {{- . | nindent 10 }}
          {{- end }}
    volumes:
      - name: file
        configMap:
          name: {{ include "dwell.fullname" . }}-apply
      {{- with include "dwell.clientTlsVolume" (list . "apply") | trim }}
      {{- . | nindent 6 }}
      {{- end }}
{{- end -}}

{{- if .Values.apply.file }}
{{- include "dwell.checkClient" (list . "apply") }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dwell.fullname" . }}-apply
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: apply
data:
  dwell.yaml: {{ .Values.apply.file | toJson }}
---
{{- /* The spec of a Job is immutable, so each spec has its own name. A changed file therefore starts a new Job. */}}
{{- $spec := include "dwell.applySpec" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "dwell.fullname" . }}-apply-{{ sha256sum $spec | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: apply
spec:
  {{- $spec | nindent 2 }}
{{- end }}
