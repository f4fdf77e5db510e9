{{- include "weir.readInstalled" . }}
{{- $rack := include "weir.rack" . | fromYaml }}
{{- $name := printf "weir:%s:%s" .Release.Namespace (include "weir.name" .) }}
{{- $accounts := ternary (list (include "weir.serviceAccount" .)) list $rack.enabled }}
{{- /* A pod of an earlier revision runs its init container again when it is recreated. */}}
{{- range $template := .installed.templates }}
  {{- range .spec.initContainers }}
    {{- if and (eq .name "rack") $rack.createClusterRole }}
      {{- if lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" $name }}
        {{- $accounts = append $accounts $template.spec.serviceAccountName }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $accounts $rack.createClusterRole }}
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
  {{- range uniq $accounts }}
  - {kind: ServiceAccount, name: {{ quote . }}, namespace: {{ $.Release.Namespace | quote }}}
  {{- end }}
{{- end }}
