{{- $external := include "weir.external" . | fromYaml }}
{{- range until (ternary (int .Values.replicas) 0 $external.enabled) }}
{{- $pod := printf "%s-%d" (include "weir.name" $) . }}
---
# Clients outside Kubernetes reach one broker through this Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-ext
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "weir.labels" $ | nindent 4 }}
  {{- $annotations := deepCopy $external.annotations }}
  {{- with $external.domain }}{{ $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $pod .) }}{{ end }}
  annotations: {{- toYaml $annotations | nindent 4 }}
spec:
  type: {{ $external.type }}
  # The broker sees the client's address, which ACLs and connection quotas need.
  externalTrafficPolicy: Local
  # A broker that is catching up is not ready, but may already lead partitions.
  publishNotReadyAddresses: true
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "weir.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: tcp-external
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add (int $external.firstNodePort) . }}
      {{- end }}
{{- end }}
