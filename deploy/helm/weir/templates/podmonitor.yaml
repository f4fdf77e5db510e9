{{- if .Values.podMonitor.enabled -}}
# Scrapes both metrics pages, with the labels that the alert rules and the dashboard expect.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "weir.labels" . | fromYaml) .Values.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "weir.selector" . | nindent 6 }}
  podMetricsEndpoints:
    {{- range $path, $interval := dict "/metrics" "15s" "/metrics/groups" "30s" }}
    - port: metrics
      path: {{ $path }}
      interval: {{ $interval }}
      relabelings:
        - action: replace
          targetLabel: job
          replacement: weir/{{ $.Release.Namespace }}/{{ $.Release.Name }}
        # A pod keeps its name when its address changes.
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
        {{- if eq $path "/metrics/groups" }}
        - action: replace
          targetLabel: page
          replacement: groups
        {{- end }}
    {{- end }}
{{- end }}
