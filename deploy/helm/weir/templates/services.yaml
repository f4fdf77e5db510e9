# This Service gives each pod its DNS name. A pod becomes ready only after the controllers have
# found each other, so the names must resolve before that.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "weir.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "weir.selector" . | nindent 4 }}
  ports:
    - {name: tcp-client, port: 9092, targetPort: client}
    - {name: tcp-controller, port: 9093, targetPort: controller}
    - {name: tcp-internal, port: 9094, targetPort: internal}
---
# Clients bootstrap from a ready broker through this Service, and then connect to the pods' names.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "weir.labels" . | nindent 4 }}
spec:
  selector: {{- include "weir.selector" . | nindent 4 }}
  ports:
    - {name: tcp-client, port: 9092, targetPort: client}
