{{/* The configuration of the nodes and of the `weir` commands in a pod. Secrets appear only as placeholders. */}}

{{- define "weir.secretProvider" -}}
config.providers=secret
config.providers.secret.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.secret.param.allowed.paths=/etc/weir/sasl
{{- end -}}

{{/* The placeholder for the password of the user that is the argument. */}}
{{- define "weir.password" -}}
{{ printf "${secret:/etc/weir/sasl:%s-password}" . }}
{{- end -}}

{{/* Helm can leave null in the place of a setting that was removed. */}}
{{- define "weir.dropNullSettings" -}}
{{- range $name, $value := .Values.settings }}{{ if kindIs "invalid" $value }}{{ $_ := unset $.Values.settings $name }}{{ end }}{{ end -}}
{{- end -}}

{{- define "weir.serverProperties" -}}
{{- include "weir.dropNullSettings" . -}}
{{- $protocol := include "weir.protocol" . -}}
{{- $isExternal := (.Values.external).enabled -}}
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=CLIENT:{{ $protocol }},INTERNAL:{{ $protocol }},CONTROLLER:{{ $protocol }}{{ if $isExternal }},EXTERNAL:{{ $protocol }}{{ end }}
weir.tail.shared=/var/lib/kafka/tail
{{- if .Values.tls.existingSecret }}
ssl.truststore.location=/etc/weir/tls/ca.crt
ssl.keystore.location=/etc/weir/tls/tls.key
ssl.certificate.location=/etc/weir/tls/tls.crt
{{- if not .Values.sasl.existingSecret }}
listener.name.internal.ssl.client.auth=required
listener.name.controller.ssl.client.auth=required
{{- end }}
{{- end }}
{{- if .Values.sasl.existingSecret }}
{{ include "weir.secretProvider" . }}
sasl.enabled.mechanisms=SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
sasl.mechanism.controller.protocol=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="node" password="{{ include "weir.password" "node" }}";
weir.initial.scram.users=SCRAM-SHA-512=[name=admin,password="{{ include "weir.password" "admin" }}"],SCRAM-SHA-512=[name=node,password="{{ include "weir.password" "node" }}"]
authorizer.class.name=StandardAuthorizer
super.users=User:node;User:admin{{ range .Values.sasl.superUsers }};User:{{ . }}{{ end }}
{{- range $listener := ternary (list "client" "external") (list "client") (not (not $isExternal)) }}
{{- with $.Values.sasl.plainUsers }}
listener.name.{{ $listener }}.sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN
listener.name.{{ $listener }}.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required{{ range . }} user_{{ . }}="{{ include "weir.password" . }}"{{ end }};
{{- end }}
{{- end }}
{{- end }}
{{- if (.Values.objectStore).caSecret }}
weir.remote.storage.ca.file=/etc/weir/store/ca.crt
{{- end }}
{{- range $name, $value := .Values.settings }}
{{- /* Helm reads every number as a float, and toString would print a large one with an exponent. */}}
{{ $name }}={{ ternary (toString $value) (toJson $value) (kindIs "string" $value) | replace "\\" "\\\\" }}
{{- end }}
{{- end -}}

{{- define "weir.clientProperties" -}}
security.protocol={{ include "weir.protocol" . }}
{{- if .Values.tls.existingSecret }}
ssl.ca.location=/etc/weir/tls/ca.crt
ssl.certificate.location=/etc/weir/tls/tls.crt
ssl.key.location=/etc/weir/tls/tls.key
{{- end }}
{{- if .Values.sasl.existingSecret }}
{{ include "weir.secretProvider" . }}
sasl.mechanisms=SCRAM-SHA-512
sasl.username=admin
sasl.password={{ include "weir.password" "admin" }}
{{- end }}
{{- end -}}

{{/* The flags that depend on the size of the quorum. */}}
{{- define "weir.quorumFlags" -}}
{{- $controllers := int (include "weir.controllers" .) -}}
- --controller.quorum.bootstrap.servers={{ include "weir.controllerAddresses" (list . 9093) }}
{{- range list "default" "offsets.topic" "transaction.state.log" "share.coordinator.state.topic" }}
{{- if not (hasKey $.Values.settings (printf "%s.replication.factor" .)) }}
- --{{ . }}.replication.factor={{ min 3 $controllers }}
{{- end }}
{{- end }}
{{- range list "min.insync.replicas" "transaction.state.log.min.isr" "share.coordinator.state.topic.min.isr" }}
{{- if not (hasKey $.Values.settings .) }}
- --{{ . }}={{ min 2 $controllers }}
{{- end }}
{{- end }}
{{- end -}}
