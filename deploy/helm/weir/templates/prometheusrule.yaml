{{- if .Values.prometheusRule.enabled -}}
# The alert rules. A test keeps files/weir-alerts.yml equal to deploy/prometheus/weir-alerts.yml.
{{- $rules := .Files.Get "files/weir-alerts.yml" }}
{{- with .Values.prometheusRule.runbookBaseUrl }}
{{- $rules = replace "runbook_url: " (printf "runbook_url: %s/" (trimSuffix "/" .)) $rules }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "weir.labels" . | fromYaml) .Values.prometheusRule.labels | toYaml | nindent 4 }}
spec: {{- $rules | nindent 2 }}
{{- end }}
