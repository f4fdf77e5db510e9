# The nodes of the cluster.
{{- include "weir.checkValues" . }}
{{- include "weir.checkSettings" . }}
{{- include "weir.checkAccess" . }}
{{- include "weir.checkUpgrade" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "weir.labels" . | nindent 4 }}
  annotations:
    weir/replicas: {{ int .Values.replicas | quote }}
    {{- $rack := include "weir.rack" . | fromYaml }}
    weir/has-cluster-role: {{ and $rack.enabled $rack.createClusterRole | quote }}
    weir/template-checksum: {{ include "weir.podTemplate" . | sha256sum | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ include "weir.name" . }}-headless
  # No pod is ready before the quorum exists, so an ordered start would never finish.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  selector:
    matchLabels:
      {{- include "weir.selector" . | nindent 6 }}
      # A selector is immutable, so Kubernetes rejects an update that changes the quorum's size.
      weir/controllers: {{ include "weir.controllers" . | quote }}
  template: {{- include "weir.podTemplate" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
