{{- include "weir.readInstalled" . }}
{{- $removesBrokers := lt (int .Values.replicas) .installed.replicas }}
{{- if and .installed.ready (or $removesBrokers (include "weir.changesPods" .)) }}
{{- $pod := include "weir.podTemplate" . | fromYaml }}
{{- $node := first $pod.spec.containers }}
{{- $rack := include "weir.rack" . | fromYaml }}
{{- $old := include "weir.revision" (list . (first .installed.templates)) | fromJson }}
{{- $new := include "weir.revision" (list . $pod) | fromJson }}
{{- $hasPeers := gt .installed.replicas 1 }}
{{- $installedCa := "" }}
{{- if and $hasPeers $old.tls (ne $old.tls $new.tls) }}
  {{- $bundle := lookup "v1" "Secret" .Release.Namespace $old.tls | dig "data" "ca.crt" "" }}
  {{- if $bundle }}{{ $installedCa = "/etc/weir/installed-tls/ca.crt" }}{{ end }}
{{- end }}
{{- $hosts := list }}
{{- range until (int .Values.replicas) }}
  {{- $hosts = append $hosts (printf "%s-%d.%s" (include "weir.name" $) . (include "weir.podDomain" $)) }}
{{- end }}
{{- $variables := dict
  "POD_NAME" (printf "%s-0" (include "weir.name" .))
  "POD_HOSTS" (join " " $hosts)
  "WEIR_BOOTSTRAP_SERVER" (printf "%s.%s:9092" (first .installed.ready) (include "weir.podDomain" .))
  "FIRST_REMOVED_BROKER" (ternary (int .Values.replicas) "" $removesBrokers)
  "USERS" (ternary "node" "node admin" (eq $old.sasl $new.sasl))
  "INSTALLED_CA" $installedCa
  "HOST_VERIFICATION" (dig "ssl.endpoint.identification.algorithm" "https" $new.settings)
  "ROLLS_QUORUM" (and $hasPeers (not (empty .installed.statefulSet)) (eq .Values.updateStrategy "RollingUpdate"))
}}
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
    weir/hosts: {{ printf "127.0.0.1 localhost %s\n" (join " " $hosts) | quote }}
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
    {{- range $check := list "node" "cluster" }}
    - name: {{ $check }}
      {{- pick $node "image" "imagePullPolicy" "securityContext" "terminationMessagePolicy" | toYaml | nindent 6 }}
      command: [/bin/bash, /etc/weir/config/check-upgrade.sh, {{ $check }}]
      args:
        - --controller.quorum.bootstrap.servers=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3
        {{- range $node.args }}
        {{- if not (hasPrefix "--controller.quorum." .) }}
        - {{ quote . }}
        {{- end }}
        {{- end }}
      env:
        {{- range $name, $value := $variables }}
        - {name: {{ $name }}, value: {{ quote $value }}}
        {{- end }}
        {{- range $node.env }}
        {{- if not (hasKey $variables .name) }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        limits: {{ ternary (omit $node.resources.limits "ephemeral-storage") (dict "cpu" "500m" "memory" "512Mi") (eq $check "node") | toJson }}
      volumeMounts:
        {{- if eq $check "node" }}
        - {name: config, subPath: hosts, mountPath: /etc/hosts, readOnly: true}
        {{- end }}
        {{- if $installedCa }}
        - {name: installed-tls, mountPath: {{ dir $installedCa }}, readOnly: true}
        {{- end }}
        {{- range $node.volumeMounts }}
        {{- if ne .name "rack" }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
    {{- end }}
  volumes:
    {{- if $installedCa }}
    - {name: installed-tls, secret: {secretName: {{ quote $old.tls }}, items: [{key: ca.crt, path: ca.crt}]}}
    {{- end }}
    - {name: data, emptyDir: {}}
    - name: config
      {{- include "weir.annotationVolume" (list "hosts" "check-upgrade.sh" "start.sh" "server.properties" "client.properties") | nindent 6 }}
    {{- range $pod.spec.volumes }}
    {{- if not (has .name (list "config" "rack" "api-access")) }}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
{{- end }}
