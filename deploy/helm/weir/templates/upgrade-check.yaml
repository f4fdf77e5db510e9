{{- include "weir.readInstalled" . }}
{{- $removesBrokers := lt (int .Values.replicas) .installed.replicas }}
{{- if and .installed.ready (or $removesBrokers (include "weir.changesPods" .)) }}
{{- $pod := include "weir.podTemplate" . | fromYaml }}
{{- $node := first $pod.spec.containers }}
{{- $rack := include "weir.rack" . | fromYaml }}
# Runs files/check-upgrade.sh in a copy of the new pod that belongs to no Service and mounts no claim.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "weir.name" . }}-check
  namespace: {{ .Release.Namespace | quote }}
  {{- /* A sidecar would keep the pod from finishing. */}}
  {{- $labels := dict "app.kubernetes.io/name" "weir-check" "sidecar.istio.io/inject" "false" }}
  labels: {{- merge $labels (omit $pod.metadata.labels "weir/controllers") | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    linkerd.io/inject: disabled
    weir/check-upgrade.sh: | {{- .Files.Get "files/check-upgrade.sh" | trim | nindent 6 }}
    {{- pick $pod.metadata.annotations "weir/start.sh" "weir/server.properties" "weir/client.properties" | toYaml | nindent 4 }}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 240
  terminationGracePeriodSeconds: 0
  {{- /* Helm creates a new account only after this hook. */}}
  serviceAccountName: {{ (first .installed.pods).spec.serviceAccountName | quote }}
  {{- pick $pod.spec "enableServiceLinks" "automountServiceAccountToken" "securityContext" "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" | toYaml | nindent 2 }}
  {{- if $rack.enabled }}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: {{ quote $rack.topologyKey }}, operator: Exists}]
  {{- end }}
  containers:
    - name: check
      {{- pick $node "image" "imagePullPolicy" "securityContext" "terminationMessagePolicy" | toYaml | nindent 6 }}
      command: [/bin/sh, /etc/weir/config/check-upgrade.sh]
      args:
        - --controller.quorum.bootstrap.servers=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3
        {{- range $node.args }}
        {{- if not (hasPrefix "--controller.quorum." .) }}
        - {{ quote . }}
        {{- end }}
        {{- end }}
      env:
        - {name: POD_NAME, value: {{ include "weir.name" . }}-0}
        - {name: WEIR_BOOTSTRAP_SERVER, value: {{ include "weir.controllerAddresses" (list . 9092) | quote }}}
        - {name: FIRST_REMOVED_BROKER, value: {{ ternary (int .Values.replicas) "" $removesBrokers | quote }}}
        {{- range $node.env }}
        {{- if not (has .name (list "POD_NAME" "WEIR_BOOTSTRAP_SERVER")) }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        limits: {{ omit $node.resources.limits "ephemeral-storage" | toJson }}
      volumeMounts:
        {{- range $node.volumeMounts }}
        {{- if ne .name "rack" }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
  volumes:
    - {name: data, emptyDir: {}}
    - name: config
      {{- include "weir.annotationVolume" (list "check-upgrade.sh" "start.sh" "server.properties" "client.properties") | nindent 6 }}
    {{- range $pod.spec.volumes }}
    {{- if not (has .name (list "config" "rack" "api-access")) }}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
{{- end }}
