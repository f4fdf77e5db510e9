{{/* The names, labels and sizes that several objects share. */}}

{{- define "weir.name" -}}
{{- .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-weir" .Release.Name) (contains "weir" .Release.Name)) -}}
{{- end -}}

{{/* The DNS domain in which each pod has its name. */}}
{{- define "weir.podDomain" -}}
{{ include "weir.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "weir.controllers" -}}
{{- if eq (toString .Values.controllers) "auto" -}}
{{ min 3 (int .Values.replicas) }}
{{- else -}}
{{ int .Values.controllers }}
{{- end -}}
{{- end -}}

{{/* The addresses of the controllers' pods. The arguments are the root and a port. */}}
{{- define "weir.controllerAddresses" -}}
{{- $root := first . -}}
{{- range until (int (include "weir.controllers" $root)) -}}
{{ if . }},{{ end }}{{ include "weir.name" $root }}-{{ . }}.{{ include "weir.podDomain" $root }}:{{ last $ }}
{{- end -}}
{{- end -}}

{{- define "weir.selector" -}}
app.kubernetes.io/name: weir
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "weir.labels" -}}
{{ include "weir.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The security protocol of every listener. */}}
{{- define "weir.protocol" -}}
{{ if .Values.sasl.existingSecret }}SASL_{{ end }}{{ if .Values.tls.existingSecret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end -}}

{{/* The parentheses allow `helm upgrade --reuse-values` from a chart without this value. */}}
{{- define "weir.serviceAccount" -}}
{{- if (.Values.serviceAccount).name -}}
{{- .Values.serviceAccount.name -}}
{{- else if (.Values.serviceAccount).create -}}
{{- include "weir.name" . -}}
{{- end -}}
{{- end -}}

{{/* These two values with their defaults, which `helm upgrade --reuse-values` does not supply. */}}
{{- define "weir.external" -}}
{{- $defaults := dict "enabled" false "type" "LoadBalancer" "port" 9095 "firstNodePort" 31090 "annotations" dict -}}
{{- mergeOverwrite $defaults (.Values.external | default dict) | toYaml -}}
{{- end -}}

{{- define "weir.rack" -}}
{{- $defaults := dict "enabled" false "topologyKey" "topology.kubernetes.io/zone" "createClusterRole" true -}}
{{- range $name, $value := .Values.rack }}{{ $_ := set $defaults $name $value }}{{ end -}}
{{- toYaml $defaults -}}
{{- end -}}

{{- define "weir.image" -}}
{{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- end -}}

{{/* The number that a quantity such as 500m or 1.5Gi stands for. */}}
{{- define "weir.quantity" -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- $number := regexFind `^[0-9.]+` (toString .) -}}
{{- mulf $number (get $units (trimPrefix $number (toString .))) | printf "%.3f" -}}
{{- end -}}
