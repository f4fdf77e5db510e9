# The start script and the configuration that all pods share. It holds no secret.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "weir.labels" . | nindent 4 }}
data:
  start.sh: | {{- .Files.Get "files/start.sh" | trim | nindent 4 }}
  server.properties: | {{- include "weir.serverProperties" . | nindent 4 }}
  client.properties: | {{- include "weir.clientProperties" . | nindent 4 }}
