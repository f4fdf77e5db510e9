{{/* The pod template of the nodes. It meets the "restricted" Pod Security Standard. */}}

{{- define "weir.podTemplate" -}}
{{- $external := include "weir.external" . | fromYaml }}
{{- $rack := include "weir.rack" . | fromYaml -}}
metadata:
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    weir/controllers: {{ include "weir.controllers" . | quote }}
    {{- with .Values.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations:
    {{- /* Each pod carries its files, so an upgrade cannot change them for a pod of an earlier revision. */}}
    weir/start.sh: | {{- .Files.Get "files/start.sh" | trim | nindent 6 }}
    weir/server.properties: | {{- include "weir.serverProperties" . | nindent 6 }}
    weir/client.properties: | {{- include "weir.clientProperties" . | nindent 6 }}
    {{- with .Values.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # A Service named kafka would otherwise add KAFKA_* variables, which the broker reads.
  enableServiceLinks: false
  automountServiceAccountToken: false
  {{- /* Kubernetes would restore an omitted name from its deprecated alias, serviceAccount. */}}
  serviceAccountName: {{ include "weir.serviceAccount" . | default "default" | quote }}
  terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
  securityContext:
    runAsNonRoot: true
    fsGroupChangePolicy: OnRootMismatch
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  affinity:
    podAntiAffinity:
      {{- $peers := dict "matchLabels" (include "weir.selector" . | fromYaml) }}
      {{- $term := dict "topologyKey" .Values.antiAffinity.topologyKey "labelSelector" $peers }}
      {{- if eq .Values.antiAffinity.mode "required" }}
      requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 8 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm: {{- toYaml $term | nindent 12 }}
      {{- end }}
  {{- if $rack.enabled }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: {{ $rack.topologyKey }}
      whenUnsatisfiable: DoNotSchedule
      labelSelector: {{- toYaml $peers | nindent 8 }}
  initContainers:
    - name: rack
      image: {{ include "weir.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [/bin/sh, -c, 'weir node-label "$NODE_NAME" {{ $rack.topologyKey }} >/etc/weir/rack/name']
      env:
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - {name: rack, mountPath: /etc/weir/rack}
        - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  {{- end }}
  containers:
    - name: weir
      image: {{ include "weir.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [/bin/sh, /etc/weir/config/start.sh]
      args: {{- include "weir.quorumFlags" . | nindent 8 }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_IP
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        - name: POD_DOMAIN
          value: {{ include "weir.podDomain" . }}
        - name: CONTROLLERS
          value: {{ include "weir.controllers" . | quote }}
        {{- $removals := list }}
        {{- range list "tls" "sasl" }}
          {{- $isConfirmed := has (printf "%s.existingSecret@%d" . $.Release.Revision) ($.Values.confirmChanges | default list) }}
          {{- if and $isConfirmed (not (get $.Values .).existingSecret) }}{{ $removals = append $removals . }}{{ end }}
        {{- end }}
        {{- with $removals }}
        - {name: CONFIRMED_REMOVALS, value: {{ join " " . }}}
        {{- end }}
        {{- if and .Values.sasl.existingSecret (not .Values.podMonitor.enabled) (not (.Values.metrics).exposeNames) }}
        - {name: METRICS_ARE_PRIVATE, value: "true"}
        {{- end }}
        # These two let `kubectl exec POD -- weir ...` run without flags.
        - name: WEIR_BOOTSTRAP_SERVER
          value: $(POD_NAME).$(POD_DOMAIN):9092
        - name: WEIR_COMMAND_CONFIG
          value: /etc/weir/config/client.properties
        {{- with (.Values.objectStore).existingSecret }}
        - name: AWS_ACCESS_KEY_ID
          valueFrom: {secretKeyRef: {name: {{ quote . }}, key: access-key-id}}
        - name: AWS_SECRET_ACCESS_KEY
          valueFrom: {secretKeyRef: {name: {{ quote . }}, key: secret-access-key}}
        {{- end }}
        {{- if $external.enabled }}
        {{- if $external.domain }}
        - name: EXTERNAL_HOST
          value: $(POD_NAME).{{ $external.domain }}
        {{- else }}
        - name: EXTERNAL_HOST
          valueFrom: {fieldRef: {fieldPath: status.hostIP}}
        {{- end }}
        {{- if eq $external.type "NodePort" }}
        - {name: EXTERNAL_FIRST_PORT, value: {{ int $external.firstNodePort | quote }}}
        {{- else }}
        - {name: EXTERNAL_PORT, value: {{ int $external.port | quote }}}
        {{- end }}
        {{- end }}
        {{- range $name, $source := .Values.secretSettings }}
        - name: KAFKA_{{ $name | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
          valueFrom: {secretKeyRef: {{ toJson $source }}}
        {{- end }}
        {{- with .Values.env }}{{ toYaml . | nindent 8 }}{{ end }}
      ports:
        {{- if $external.enabled }}
        - {name: external, containerPort: 9095}
        {{- end }}
        - {name: client, containerPort: 9092}
        - {name: controller, containerPort: 9093}
        - {name: internal, containerPort: 9094}
        - {name: metrics, containerPort: 9404}
      # /insyncz depends on the other pods, so it must never cause a restart.
      startupProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 150
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # Updates and the disruption budget wait until a restarted pod is in sync again.
      readinessProbe:
        httpGet: {path: /insyncz, port: metrics}
        periodSeconds: 5
        timeoutSeconds: 5
        failureThreshold: 2
      resources: {{- toYaml .Values.resources | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - {name: data, mountPath: /var/lib/kafka/data}
        - {name: tail, mountPath: /var/lib/kafka/tail}
        - {name: config, mountPath: /etc/weir/config, readOnly: true}
        {{- if .Values.tls.existingSecret }}
        - {name: tls, mountPath: /etc/weir/tls, readOnly: true}
        {{- end }}
        {{- if .Values.sasl.existingSecret }}
        - {name: sasl, mountPath: /etc/weir/sasl, readOnly: true}
        {{- end }}
        {{- if (.Values.objectStore).caSecret }}
        - {name: store, mountPath: /etc/weir/store, readOnly: true}
        {{- end }}
        {{- if $rack.enabled }}
        - {name: rack, mountPath: /etc/weir/rack, readOnly: true}
        {{- end }}
        {{- range $index, $name := .Values.secretMounts }}
        - {name: secret-{{ $index }}, mountPath: /etc/weir/secrets/{{ $name }}, readOnly: true}
        {{- end }}
  volumes:
    {{- if $rack.enabled }}
    - name: rack
      emptyDir: {medium: Memory}
    - name: api-access
      projected:
        sources:
          - serviceAccountToken: {path: token, expirationSeconds: 600}
          - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
    {{- range $index, $name := .Values.secretMounts }}
    - name: secret-{{ $index }}
      secret:
        secretName: {{ quote $name }}
        defaultMode: 288 # 0440
    {{- end }}
    {{- with (.Values.objectStore).caSecret }}
    - name: store
      secret:
        secretName: {{ quote . }}
        defaultMode: 288 # 0440
        items:
          - {key: ca.crt, path: ca.crt}
    {{- end }}
    # This volume outlives a container, so acks=1 records survive a crash of the process.
    - name: tail
      emptyDir: {medium: Memory}
    - name: config
      {{- include "weir.annotationVolume" (list "start.sh" "server.properties" "client.properties") | nindent 6 }}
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
          {{- range concat (list "node" "admin") $.Values.sasl.plainUsers }}
          - {key: {{ . }}-password, path: {{ . }}-password}
          {{- end }}
    {{- end }}
{{- end -}}

{{/* The source of a volume with the pod's annotations weir/NAME as files. The argument lists the names. */}}
{{- define "weir.annotationVolume" -}}
downwardAPI:
  items:
    {{- range . }}
    - {path: {{ . }}, fieldRef: {fieldPath: "metadata.annotations['weir/{{ . }}']"}}
    {{- end }}
{{- end -}}
