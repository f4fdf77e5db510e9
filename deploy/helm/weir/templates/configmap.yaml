{{- include "weir.readInstalled" . }}
{{- $status := .installed.statefulSet.status | default dict }}
{{- /* Without the list of pods, any outdated or orphaned pod could be one that mounts it. */}}
{{- $isMounted := and .Release.IsUpgrade (not (include "weir.checksPods" .)) (or (not $status) (lt (int $status.updatedReplicas) (int $status.replicas))) }}
{{- range .installed.templates }}
  {{- $isMounted = or $isMounted (not (dig "metadata" "annotations" "weir/start.sh" "" .)) }}
{{- end }}
{{- $mounted := dict }}
{{- if $isMounted }}
  {{- $mounted = lookup "v1" "ConfigMap" .Release.Namespace (include "weir.name" .) | dig "data" dict }}
{{- end }}
# Only the pods of charts up to 0.2.0 mount this ConfigMap, and an upgrade that finds one leaves it unchanged.
# `helm template` finds none, so the chart always has it: a tool would otherwise prune it under those pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "weir.labels" . | nindent 4 }}
data:
{{- if $mounted }}
  {{- toYaml $mounted | nindent 2 }}
{{- else }}
  start.sh: |
    {{- range list "tls" "sasl" }}
    {{- if not (get $.Values .).existingSecret }}
    [ ! -d /etc/weir/{{ . }} ] || { echo "weir: this pod has {{ . }}.existingSecret, but the new values lack it; restore it" >&2; exit 2; }
    {{- end }}
    {{- end }}
    {{- .Files.Get "files/start.sh" | trim | nindent 4 }}
  server.properties: | {{- include "weir.serverProperties" . | nindent 4 }}
  client.properties: | {{- include "weir.clientProperties" . | nindent 4 }}
{{- end }}
