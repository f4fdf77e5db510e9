{{- /* `helm upgrade --reuse-values` from a chart without this value gets the policy too. */ -}}
{{- $policy := .Values.networkPolicy | default dict -}}
{{- if dig "enabled" true $policy -}}
# Only the nodes reach each other's controller and internal ports. No policy affects the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "weir.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "weir.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9093, protocol: TCP}, {port: 9094, protocol: TCP}]
      from:
        - podSelector:
            matchLabels: {{- include "weir.selector" . | nindent 14 }}
        # The runbooks give this label to the pod that works on a stopped node's volume.
        - podSelector:
            matchLabels:
              weir/repairs: {{ include "weir.name" . | quote }}
    # The commands in a pod, the balancer and the upgrade check are clients, whatever the values say.
    - ports: [{port: 9092, protocol: TCP}, {port: 9404, protocol: TCP}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ .Release.Name | quote }}
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [weir, weir-balancer, weir-check]}
    {{- range $port, $peers := dict "9092" $policy.clientPeers "9404" $policy.metricsPeers }}
    - ports: [{port: {{ $port }}, protocol: TCP}]
      {{- with $peers }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- if (.Values.external).enabled }}
    - ports: [{port: 9095, protocol: TCP}]
    {{- end }}
    {{- with $policy.extraIngress }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
