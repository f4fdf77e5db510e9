{{- $rack := include "weir.rack" . | fromYaml }}
{{- if and $rack.enabled $rack.createClusterRole }}
{{- $name := printf "weir:%s:%s" .Release.Namespace (include "weir.name" .) }}
# The init container reads the zone from the labels of its node. Only that container has a token.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $name }}
  labels: {{- include "weir.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $name }}
  labels: {{- include "weir.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "weir.serviceAccount" . | quote }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
