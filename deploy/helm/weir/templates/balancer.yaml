{{- if (.Values.balancer).enabled -}}
{{- /* Another name keeps the pod out of the brokers' Services, disruption budget and anti-affinity. */ -}}
{{- $selector := dict "app.kubernetes.io/name" "weir-balancer" "app.kubernetes.io/instance" .Release.Name -}}
{{- $labels := merge (deepCopy $selector) (include "weir.labels" . | fromYaml) -}}
# Runs `weir cluster balance --watch`. It keeps no state, and a second pod would stand by.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "weir.name" . }}-balancer
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (deepCopy $labels) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        weir/client.properties: | {{- include "weir.clientProperties" . | nindent 10 }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: balancer
          image: {{ include "weir.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /bin/sh
            - -ec
            - |
              # The probes always pass for an earlier image, which writes no heartbeat.
              case $(weir cluster balance --help) in
                *--heartbeat-file*) set -- --heartbeat-file=/run/weir/heartbeat "$@" ;;
                *) touch /run/weir/unsupported ;;
              esac
              exec weir cluster balance --watch "$@"
            - balancer
          args:
            - --replace-after={{ .Values.balancer.replaceAfter | default "30m" }}
            {{- with .Values.balancer.throttle }}
            - --throttle={{ . }}
            {{- end }}
          env:
            - name: WEIR_BOOTSTRAP_SERVER
              value: {{ include "weir.controllerAddresses" (list . 9092) }}
            - name: WEIR_COMMAND_CONFIG
              value: /etc/weir/config/client.properties
          # The pod is not ready after a minute without a heartbeat, and restarts five minutes later.
          {{- range $probe, $failures := dict "readinessProbe" 1 "livenessProbe" 30 }}
          {{ $probe }}:
            exec:
              command: [/bin/sh, -c, 'find /run/weir -name unsupported -o -name heartbeat -mmin -1 | grep -q .']
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: {{ $failures }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: run, mountPath: /run/weir}
            - {name: config, mountPath: /etc/weir/config, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/weir/tls, readOnly: true}
            {{- end }}
            {{- if .Values.sasl.existingSecret }}
            - {name: sasl, mountPath: /etc/weir/sasl, readOnly: true}
            {{- end }}
      volumes:
        - name: run
          emptyDir: {medium: Memory}
        - name: config
          {{- include "weir.annotationVolume" (list "client.properties") | nindent 10 }}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            items:
              {{- range list "tls.crt" "tls.key" "ca.crt" }}
              - {key: {{ . }}, path: {{ . }}}
              {{- end }}
        {{- end }}
        {{- with .Values.sasl.existingSecret }}
        - name: sasl
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            items:
              - {key: admin-password, path: admin-password}
        {{- end }}
{{- end }}
