{{- define "dwell.prepareSpec" -}}
{{- $name := include "dwell.fullname" . -}}
{{- $checksRepository := and (.Values.restore).url (not .Values.repository.workloadIdentity) -}}
backoffLimit: 1
activeDeadlineSeconds: 600
ttlSecondsAfterFinished: 600
template:
  metadata:
    annotations:
      {{- include "dwell.configAnnotation" . | nindent 6 }}
    labels:
      {{- include "dwell.selector" . | nindent 6 }}
      app.kubernetes.io/component: prepare
  spec:
    restartPolicy: Never
    serviceAccountName: {{ $name }}-prepare
    automountServiceAccountToken: true
    {{- include "dwell.pod" . | nindent 4 }}
    containers:
      - name: prepare
        {{- include "dwell.taskContainer" . | nindent 8 }}
        args:
          - pod
          - prepare
          - --config=/etc/dwell/config/dwell.toml
          - --stateful-set={{ $name }}
          - --replicas={{ .Values.replicaCount }}
          - --bootstrap-nodes={{ .Values.bootstrapNodes }}
          {{- with ((.Values.resources).limits).memory }}
          - --memory-limit={{ kindIs "float64" . | ternary (int64 .) . }}
          {{- end }}
          {{- if .Values.persistence.enabled }}
          - >-
            --data-claim={{ include "dwell.dataClaimObject" . | include "dwell.jsonArgument" }}
          {{- end }}
          {{- if (.Values.restore).url }}
          {{- include "dwell.restoreArguments" . | nindent 10 }}
          {{- if not $checksRepository }}
          - --skip-repository-check
          {{- end }}
          {{- end }}
          {{- if include "dwell.makesPassword" . }}
          - --password-secret={{ include "dwell.passwordSecret" . }}
          - --password-key={{ .Values.authentication.passwordSecret.key }}
          {{- end }}
          {{- if include "dwell.makesCertificate" . }}
          - --ca-secret={{ include "dwell.caSecret" . }}
          - --tls-secret={{ include "dwell.tlsSecret" . }}
          - --tls-name=localhost
          - --tls-name=127.0.0.1
          - --tls-name={{ $name }}
          - --tls-name={{ $name }}.{{ .Release.Namespace }}.svc
          - --tls-name={{ include "dwell.serviceHost" . }}
          - --tls-name=*.{{ include "dwell.peers" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
          {{- range include "dwell.extraCertificateNames" . | fromJsonArray }}
          - {{ printf "--tls-name=%s" . | quote }}
          {{- end }}
          {{- range include "dwell.clientUsers" . | fromJsonArray }}
          - --client-certificate={{ . }}={{ $name }}-client-{{ . }}
          {{- end }}
          {{- end }}
        {{- if $checksRepository }}
        {{- with include "dwell.repositoryEnvFrom" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- end }}
        env:
          {{- include "dwell.serverEnv" . | nindent 10 }}
          {{- with .Values.extraEnv }}
          {{- toYaml . | nindent 10 }}
          {{- end }}
        volumeMounts:
          - name: config
            mountPath: /etc/dwell/config
            readOnly: true
          {{- if $checksRepository }}
          {{- with include "dwell.repositoryMounts" . | trim }}
          {{- . | nindent 10 }}
          {{- end }}
          {{- end }}
    volumes:
      {{- include "dwell.configVolume" . | nindent 6 }}
      {{- if $checksRepository }}
      {{- with include "dwell.repositoryVolumes" . | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- end }}
{{- end -}}

{{- /* `kubectl apply` treats a hook as an ordinary Job, whose spec is immutable. Each spec therefore has its own name. */ -}}
{{- $spec := include "dwell.prepareSpec" . -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "dwell.fullname" . }}-prepare-{{ sha256sum $spec | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
    app.kubernetes.io/component: prepare
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- $spec | nindent 2 }}
