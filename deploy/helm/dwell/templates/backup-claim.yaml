{{- define "dwell.bindSpec" -}}
template:
  metadata:
    labels:
      {{- include "dwell.selector" . | nindent 6 }}
      app.kubernetes.io/component: bind-backups
  spec:
    {{- include "dwell.taskPod" . | nindent 4 }}
    containers:
      - name: bind
        {{- include "dwell.taskContainer" . | nindent 8 }}
        args: [--version]
        volumeMounts:
          - name: backups
            mountPath: /backups
    volumes:
      - name: backups
        persistentVolumeClaim:
          claimName: {{ include "dwell.backupClaim" . }}
{{- end -}}

{{- if and .Values.backup.enabled (not .Values.backup.existingClaim) }}
{{- $spec := include "dwell.bindSpec" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "dwell.backupClaim" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: backup
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [{{ .Values.backup.accessMode }}]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
---
# This Job only mounts the claim. A WaitForFirstConsumer claim would otherwise stay pending until the first backup, and
# block `helm --wait`, Argo CD and Flux. The Job has no TTL, because its deletion would be reported as drift.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "dwell.fullname" . }}-bind-backups-{{ sha256sum $spec | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: bind-backups
spec:
  {{- $spec | nindent 2 }}
{{- end }}
