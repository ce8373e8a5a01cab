{{/* The fields that all pods share. */}}
{{- define "dwell.pod" -}}
# Service links would inject DWELL_* variables, the prefix that Dwell uses for its settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Changing ownership is slow on a large volume and is only needed once.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The fields that all containers share. */}}
{{- define "dwell.container" -}}
image: {{ include "dwell.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
# A command that fails prints the reason at the end of its log.
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
command: [/usr/local/bin/dwell]
{{- end -}}

{{/* The fields of a pod that runs one command and does not use the Kubernetes API. */}}
{{- define "dwell.taskPod" -}}
restartPolicy: Never
serviceAccountName: {{ include "dwell.serviceAccount" . }}
automountServiceAccountToken: false
{{ include "dwell.pod" . }}
{{- end -}}

{{- define "dwell.taskContainer" -}}
{{ include "dwell.container" . }}
resources:
  {{- toYaml .Values.jobResources | nindent 2 }}
{{- end -}}

{{/* The variables that give a command the certificate in the `tls` volume. */}}
{{- define "dwell.tlsEnv" -}}
{{- if .Values.tls.enabled }}
- name: DWELL_TLS_CA
  value: /etc/dwell/tls/ca.crt
- name: DWELL_TLS_CERTIFICATE
  value: /etc/dwell/tls/tls.crt
- name: DWELL_TLS_KEY
  value: /etc/dwell/tls/tls.key
{{- end }}
{{- end -}}

{{/* The Secret is mounted as a directory, so that a renewed certificate reaches running pods. */}}
{{- define "dwell.tlsMount" -}}
{{- if .Values.tls.enabled }}
- name: tls
  mountPath: /etc/dwell/tls
  readOnly: true
{{- end }}
{{- end -}}

{{- define "dwell.tlsVolume" -}}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "dwell.tlsSecret" . }}
    defaultMode: 0440
{{- end }}
{{- end -}}
