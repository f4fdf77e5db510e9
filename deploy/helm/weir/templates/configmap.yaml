{{- include "weir.readInstalled" . }}
{{- $isMounted := false }}
{{- range .installed.templates }}
  {{- $isMounted = or $isMounted (not (dig "metadata" "annotations" "weir/start.sh" "" .)) }}
{{- end }}
{{- if $isMounted }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "weir.name" .) }}
# The pods of earlier charts mount this ConfigMap. It stays unchanged until an upgrade finds none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .metadata.name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "weir.labels" $ | nindent 4 }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}
{{- end }}
