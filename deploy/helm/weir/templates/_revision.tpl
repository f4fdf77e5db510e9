{{/*
Describes a revision as JSON, so that the upgrade checks can compare two of them. The arguments are
the root and a pod or pod template.
  spec         The pod's spec.
  env          The variables by name. A reference is represented by its JSON.
  settings     The broker settings from the file, the flags and secretSettings. No message may print a value.
  tls, sasl    The names of these Secrets.
  secretKeys   The name and key of each Secret that the pod needs, and the value that names it. The key may be empty.
*/}}
{{- define "weir.revision" -}}
{{- $root := first . -}}
{{- $pod := last . -}}
{{- $revision := dict "spec" $pod.spec "env" dict "settings" dict "tls" "" "sasl" "" -}}
{{- $file := dig "metadata" "annotations" "weir/server.properties" "" $pod -}}
{{- $keys := list -}}
{{- $container := dict -}}
{{- range $pod.spec.containers }}{{ if eq .name "weir" }}{{ $container = . }}{{ end }}{{ end -}}
{{- range concat (splitList "\n" $file) $container.args -}}
  {{- $entry := trimPrefix "--" . | splitn "=" 2 -}}
  {{- $_ := set $revision.settings $entry._0 ($entry._1 | default "" | trim) -}}
{{- end -}}
{{- range $variable := $container.env -}}
  {{- $_ := set $revision.env .name (ternary (toJson (omit (.valueFrom | default dict) "fieldRef")) (.value | default "") (hasKey . "valueFrom")) -}}
  {{- with (.valueFrom).secretKeyRef -}}
    {{- $source := ternary "objectStore.existingSecret" "env" (has .key (list "access-key-id" "secret-access-key")) -}}
    {{- if and (hasPrefix "KAFKA_" $variable.name) (ne $variable.name "KAFKA_OPTS") -}}
      {{- $source = "secretSettings" -}}
      {{- $name := trimPrefix "KAFKA_" $variable.name | lower | replace "___" "-" | replace "_" "." | replace ".." "_" -}}
      {{- $value := lookup "v1" "Secret" $root.Release.Namespace .name | dig "data" .key (toJson . | b64enc) -}}
      {{- $_ := set $revision.settings $name (b64dec $value | trim) -}}
    {{- end -}}
    {{- if not .optional }}{{ $keys = append $keys (dict "name" .name "key" .key "value" $source) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $sources := dict "tls" "tls.existingSecret" "sasl" "sasl.existingSecret" "store" "objectStore.caSecret" -}}
{{- range $volume := $pod.spec.volumes -}}
  {{- with .secret -}}
    {{- if has $volume.name (list "tls" "sasl") }}{{ $_ := set $revision $volume.name .secretName }}{{ end -}}
    {{- range .items | default (list (dict "key" "")) -}}
      {{- $keys = append $keys (dict "name" $volume.secret.secretName "key" .key "value" (get $sources $volume.name | default "secretMounts")) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- set $revision "secretKeys" $keys | toJson -}}
{{- end -}}
