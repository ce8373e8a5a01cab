apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
rules:
  # A terminating pod reads the replica count to distinguish a scale-down from a restart.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "dwell.fullname" . }}]
    verbs: [get]
  # It does not wait for the other pods if the namespace is being deleted. A Role covers only its own namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Nodes read their peers' IP addresses from the API, because DNS caches return stale ones.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  # The pods record that they have bootstrapped a cluster, and the generations of their volumes.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "dwell.fullname" . }}-cluster]
    verbs: [get, patch]
  # A pod reports why it does not start, or why its termination is delayed.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "dwell.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "dwell.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "dwell.fullname" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "dwell.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
