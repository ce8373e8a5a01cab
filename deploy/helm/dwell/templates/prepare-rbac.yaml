{{- /* These objects are hooks too, because the prepare Job runs before the release's ordinary objects exist. */ -}}
{{- define "dwell.prepareMetadata" -}}
name: {{ include "dwell.fullname" . }}-prepare
namespace: {{ .Release.Namespace }}
labels:
  {{- include "dwell.labels" . | nindent 2 }}
  app.kubernetes.io/component: prepare
annotations:
  helm.sh/hook: pre-install,pre-upgrade,pre-rollback
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}

{{- $name := include "dwell.fullname" . -}}
{{- $secrets := list -}}
{{- if include "dwell.makesPassword" . -}}
  {{- $secrets = append $secrets (include "dwell.passwordSecret" .) -}}
{{- end -}}
{{- if include "dwell.makesCertificate" . -}}
  {{- $secrets = concat $secrets (list (include "dwell.caSecret" .) (include "dwell.tlsSecret" .)) -}}
  {{- range include "dwell.clientUsers" . | fromJsonArray -}}
    {{- $secrets = append $secrets (printf "%s-client-%s" $name .) -}}
  {{- end -}}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "dwell.prepareMetadata" . | nindent 2 }}
    helm.sh/hook-weight: "-2"
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "dwell.prepareMetadata" . | nindent 2 }}
    helm.sh/hook-weight: "-2"
rules:
  {{- with $secrets }}
  # Kubernetes cannot restrict `create` by name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson . }}
    verbs: [get, update, patch]
  {{- end }}
  # Claim templates are immutable, so growing the volumes replaces the StatefulSet while its pods keep running.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [create]
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}]
    verbs: [get, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "dwell.prepareMetadata" . | nindent 2 }}
    helm.sh/hook-weight: "-1"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-prepare
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-prepare
    namespace: {{ .Release.Namespace }}
