{{/* The container field that provides the credentials and endpoint of the object store. */}}
{{- define "dwell.repositoryEnvFrom" -}}
{{- with .Values.repository.credentialsSecret }}
envFrom:
  - secretRef:
      name: {{ . | quote }}
{{- end }}
{{- end -}}

{{- define "dwell.repositoryKeyFile" -}}
{{- if .Values.repository.keySecret }}/etc/dwell/repository/key{{ end }}
{{- end -}}

{{/* The extra volumes are included, because they may hold a repository, or the CA certificate of an object store. */}}
{{- define "dwell.repositoryMounts" -}}
{{- if .Values.repository.keySecret }}
- name: repository-key
  mountPath: /etc/dwell/repository
  readOnly: true
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "dwell.repositoryVolumes" -}}
{{- with .Values.repository.keySecret }}
- name: repository-key
  secret:
    secretName: {{ . | quote }}
    defaultMode: 0440
    items:
      - key: key
        path: key
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The options of `pod run` and `pod prepare` that select what to restore. */}}
{{- define "dwell.restoreArguments" -}}
- {{ printf "--restore-from=%s" .Values.restore.url | quote }}
{{- with .Values.restore.backup }}
- {{ printf "--restore-backup=%s" . | quote }}
{{- end }}
{{- with .Values.restore.time }}
- {{ printf "--restore-time=%s" . | quote }}
{{- end }}
{{- range .Values.restore.omit }}
- {{ printf "--restore-omit=%s" . | quote }}
{{- end }}
{{- with include "dwell.repositoryKeyFile" . }}
- --restore-key-file={{ . }}
{{- end }}
{{- end -}}
