{{- define "dwell.testSpec" -}}
{{ include "dwell.taskPod" . }}
containers:
  - name: test
    {{- include "dwell.taskContainer" . | nindent 4 }}
    args: [pod, test]
    env:
      {{- include "dwell.clientEnv" (list . "test") | nindent 6 }}
{{- if .Values.tls.enabled }}
    volumeMounts:
      {{- include "dwell.tlsMount" . | trim | nindent 6 }}
volumes:
  {{- include "dwell.clientTlsVolume" (list . "test") | trim | nindent 2 }}
{{- end }}
{{- end -}}

{{- if not (include "dwell.clientProblem" (list . "test")) -}}
{{- /* `kubectl apply` treats a test as an ordinary Pod, whose spec is immutable. Each spec therefore has its own name. */ -}}
{{- $spec := include "dwell.testSpec" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "dwell.fullname" . }}-test-{{ sha256sum $spec | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- $spec | nindent 2 }}
{{- end }}
