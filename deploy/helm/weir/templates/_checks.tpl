{{/* Refusals that compare values with each other, or that need a remedy. */}}

{{- define "weir.checkValues" -}}
{{- include "weir.dropNullSettings" . -}}
{{- $name := include "weir.name" . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) -}}
  {{- fail (printf "%s cannot name a Service and its pods; set fullnameOverride to at most 52 lower-case letters, digits and hyphens that start with a letter" $name) -}}
{{- end -}}
{{- $replicas := int .Values.replicas -}}
{{- $controllers := int (include "weir.controllers" .) -}}
{{- if eq $replicas 2 -}}
  {{- fail "a quorum of 2 stops when either node fails; set replicas to 1, or to at least 3" -}}
{{- end -}}
{{- if lt $replicas $controllers -}}
  {{- fail (printf "every controller needs a pod; set replicas to at least %d" $controllers) -}}
{{- end -}}
{{- if and (not .Values.sasl.existingSecret) (or .Values.sasl.plainUsers .Values.sasl.superUsers) -}}
  {{- fail "sasl.plainUsers and sasl.superUsers need SASL; set sasl.existingSecret" -}}
{{- end -}}
{{- if and .Values.sasl.plainUsers (not .Values.tls.existingSecret) -}}
  {{- fail "PLAIN sends the password itself, so sasl.plainUsers needs TLS; set tls.existingSecret" -}}
{{- end -}}
{{- $store := get (.Values.settings | default dict) "weir.remote.storage.url" | toString -}}
{{- if and (or (.Values.objectStore).existingSecret (.Values.objectStore).caSecret) (not (hasPrefix "s3://" $store)) -}}
  {{- fail "objectStore needs a bucket; add weir.remote.storage.url: s3://BUCKET/PREFIX to settings" -}}
{{- end -}}
{{- range $resource, $request := .Values.resources.requests -}}
  {{- $limit := get $.Values.resources.limits $resource -}}
  {{- if and $limit (gt (include "weir.quantity" $request | float64) (include "weir.quantity" $limit | float64)) -}}
    {{- fail (printf "resources.requests.%s exceeds resources.limits.%[1]s; lower the request, or raise the limit" $resource) -}}
  {{- end -}}
{{- end -}}
{{- if and (.Values.serviceAccount).annotations (not .Values.serviceAccount.create) -}}
  {{- fail "the chart annotates only an account that it creates; set serviceAccount.create=true" -}}
{{- end -}}
{{- end -}}

{{- define "weir.checkSettings" -}}
{{- $storage := `log\.dirs?|metadata\.log\.dir|weir\.tail\.shared` -}}
{{- $identity := `(node|broker)\.id|process\.roles|controller\.quorum\.(voters|bootstrap\.servers|auto\.join\.enable)` -}}
{{- $standalone := `zookeeper\..*|weir\.(standalone|shards\.as\.brokers|shadow\..*)` -}}
{{- $listeners := `(advertised\.)?listeners|listener\.security\.protocol\.map|controller\.listener\.names|inter\.broker\.listener\.name|security\.inter\.broker\.protocol|weir\.metrics\.listen|listener\.name\.(internal|controller)\.(ssl|sasl)\..*` -}}
{{- $managed := printf `^(%s|%s|%s|%s|config\.providers.*)$` $storage $identity $standalone $listeners -}}
{{- /* The test `reference` generates the next line from the table of secret settings. */ -}}
{{- $secret := `(^|\.)(sasl\.jaas\.config|sasl\.oauthbearer\.client\.credentials\.client\.secret|ssl\.key\.password|ssl\.keystore\.certificate\.chain|ssl\.keystore\.key|ssl\.keystore\.password|ssl\.truststore\.certificates|ssl\.truststore\.password|weir\.controller\.scram\.users|weir\.initial\.scram\.users|weir\.remote\.storage\.access\.key\.id|weir\.remote\.storage\.secret\.access\.key|weir\.remote\.storage\.session\.token)$` -}}
{{- $security := `password|jaas|login\.config|scram\.users|ssl\.(key|trust|ca\.|certificate)|sasl\.(enabled\.)?mechanism|^authorizer\.class\.name$|^super\.users$` -}}
{{- range $name, $_ := .Values.secretSettings -}}
  {{- if or (regexMatch $managed $name) (and (regexMatch $security $name) (not (regexMatch `^listener\.name\.(client|external)\.` $name))) -}}
    {{- fail (printf "secretSettings: the chart manages %s; remove it" $name) -}}
  {{- else if hasKey ($.Values.settings | default dict) $name -}}
    {{- fail (printf "settings and secretSettings both have %s; remove one" $name) -}}
  {{- end -}}
{{- end -}}
{{- range $name, $value := .Values.settings -}}
  {{- if regexMatch $security (lower $name) -}}
    {{- fail (printf "settings: %s is a secret or a security setting that the chart manages; use the values tls and sasl" $name) -}}
  {{- else if regexMatch $secret (lower $name | replace "_" "." | replace "-" ".") -}}
    {{- fail (printf "settings: %s is a secret, which the pods would expose; move it to secretSettings or objectStore.existingSecret" $name) -}}
  {{- else if regexMatch `^([a-zA-Z0-9]+://)?[^/@:]+:[^@]+@` (toString $value) -}}
    {{- fail (printf "settings: %s has a password, which the pods would expose; move it to secretSettings" $name) -}}
  {{- else if and (eq $name "weir.remote.storage.ca.file") ($.Values.objectStore).caSecret -}}
    {{- fail (printf "settings: objectStore.caSecret sets %s; remove it" $name) -}}
  {{- else if regexMatch $managed (lower $name) -}}
    {{- fail (printf "settings: the chart manages %s; remove it" $name) -}}
  {{- else if and (contains "ssl." $name) (not $.Values.tls.existingSecret) -}}
    {{- fail (printf "settings: %s needs TLS; set tls.existingSecret" $name) -}}
  {{- else if and (regexMatch `replication\.factor$|min\.isr$|^min\.insync\.replicas$` $name) (gt (int $value) (int $.Values.replicas)) -}}
    {{- fail (printf "settings: %s exceeds the number of brokers; lower it, or raise replicas" $name) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The refusals of external, rack and env. */}}
{{- define "weir.checkAccess" -}}
{{- $external := include "weir.external" . | fromYaml -}}
{{- $settings := merge (dict) (.Values.settings | default dict) (.Values.secretSettings | default dict) -}}
{{- if $external.enabled -}}
  {{- $clientAuth := get $settings "listener.name.external.ssl.client.auth" | default (get $settings "ssl.client.auth") | toString -}}
  {{- $authenticates := or .Values.sasl.existingSecret (eq $clientAuth "required") -}}
  {{- if not (or (and .Values.tls.existingSecret $authenticates) $external.allowInsecure) -}}
    {{- fail "external exposes the brokers; set tls.existingSecret and sasl.existingSecret, or external.allowInsecure=true" -}}
  {{- end -}}
  {{- if and (eq $external.type "LoadBalancer") (not $external.domain) -}}
    {{- fail "the brokers must advertise the names of their load balancers; set external.domain" -}}
  {{- end -}}
  {{- if and (eq $external.type "NodePort") $external.sourceRanges -}}
    {{- fail "a NodePort cannot enforce external.sourceRanges; use a firewall, and remove the value" -}}
  {{- end -}}
{{- end -}}
{{- if (.Values.rack).enabled -}}
  {{- if not (include "weir.serviceAccount" .) -}}
    {{- fail "rack reads the node's labels with a service account; set serviceAccount.create=true or serviceAccount.name" -}}
  {{- end -}}
  {{- if hasKey $settings "broker.rack" -}}
    {{- fail "rack.enabled sets broker.rack; remove that setting" -}}
  {{- end -}}
{{- end -}}
{{- range .Values.env -}}
  {{- $isOfStore := and ($.Values.objectStore).existingSecret (has .name (list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY")) -}}
  {{- if or $isOfStore (regexMatch `^(POD_(NAME|IP|DOMAIN)|CONTROLLERS|METRICS_ARE_PRIVATE|EXTERNAL_(HOST|PORT|FIRST_PORT)|WEIR_(BOOTSTRAP_SERVER|COMMAND_CONFIG))$` .name) -}}
    {{- fail (printf "env: the chart manages %s; remove it" .name) -}}
  {{- else if and (regexMatch `^(KAFKA_|CLUSTER_ID$)` .name) (ne .name "KAFKA_OPTS") -}}
    {{- fail (printf "env: %s would bypass the chart's checks; use settings or secretSettings" .name) -}}
  {{- else if and .value (or (regexMatch `(SECRET|PASSWORD|TOKEN)(_ACCESS_KEY)?$` (upper .name)) (regexMatch `(?i)password=|^([a-z0-9]+://)?[^/@:]+:[^@]+@` .value)) -}}
    {{- fail (printf "env: %s has a secret, which the StatefulSet would expose; use valueFrom.secretKeyRef" .name) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
