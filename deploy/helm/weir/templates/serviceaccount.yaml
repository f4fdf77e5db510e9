{{- include "weir.readInstalled" . }}
{{- $current := include "weir.serviceAccount" . }}
{{- $accounts := dict }}
{{- if (.Values.serviceAccount).create }}{{ $_ := set $accounts $current .Values.serviceAccount.annotations }}{{ end }}
{{- /* Kubernetes creates no pod without its account, so an earlier one stays while a pod uses it. */}}
{{- range .installed.templates }}
  {{- $name := .spec.serviceAccountName | default "default" }}
  {{- if and (ne $name "default") (not (hasKey $accounts $name)) (or $accounts $.Values.checkPods) }}
    {{- $account := lookup "v1" "ServiceAccount" $.Release.Namespace $name }}
    {{- if include "weir.isOwned" (list $account $.Release) }}
      {{- $_ := set $accounts $name (include "weir.appliedAnnotations" $account | fromJson) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $name, $annotations := $accounts }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "weir.labels" $ | nindent 4 }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
# The broker does not use the Kubernetes API. A cloud's webhook and the rack lookup mount their own tokens.
automountServiceAccountToken: false
{{- end }}
