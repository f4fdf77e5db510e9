{{/* Reads the installed release from the API server. `helm template` finds none. */}}

{{/*
Sets .installed, once for all templates:
  statefulSet  Empty if it was deleted.
  pods         The nodes' pods, or none without checkPods.
  templates    The StatefulSet's pod template and the pods. An upgrade must keep what they use.
  replicas     The number of brokers, also while the StatefulSet is scaled to 0.
  isRunning    Whether a pod exists or is about to be created.
  ready        The names of the ready pods.
*/}}
{{- define "weir.readInstalled" -}}
{{- if not (hasKey . "installed") -}}
  {{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "weir.name" .) -}}
  {{- $wanted := dig "spec" "replicas" 0 $statefulSet | int -}}
  {{- $replicas := $wanted | default (dig "metadata" "annotations" "weir/replicas" 0 $statefulSet) -}}
  {{- $pods := list -}}
  {{- $ready := list -}}
  {{- if and (or $statefulSet .Release.IsUpgrade) .Values.checkPods -}}
    {{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items -}}
      {{- $ordinal := trimPrefix (printf "%s-" (include "weir.name" $)) .metadata.name -}}
      {{- if and (regexMatch `^\d+$` $ordinal) (dig "metadata" "labels" "weir/controllers" "" .) -}}
        {{- $pods = append $pods . -}}
        {{- if not $statefulSet }}{{ $replicas = max $replicas (add1 $ordinal) }}{{ end -}}
        {{- range .status.conditions -}}
          {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) -}}
            {{- $ready = append $ready $pod.metadata.name -}}
          {{- end -}}
        {{- end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- $templates := prepend $pods (dig "spec" "template" dict $statefulSet) | compact -}}
  {{- $_ := set . "installed" (dict "statefulSet" $statefulSet "pods" $pods "templates" $templates "replicas" (int $replicas) "isRunning" (not (empty (or $wanted $pods (dig "status" "replicas" 0 $statefulSet)))) "ready" $ready) -}}
{{- end -}}
{{- end -}}

{{/* Prints "true" if this chart created the object for the release. The arguments are the object and the release. */}}
{{- define "weir.isOwned" -}}
{{- $isOfChart := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" (first .)) "weir" -}}
{{- if and $isOfChart (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" (first .)) (last .).Name) }}true{{ end -}}
{{- end -}}

{{/* The annotations of an installed object that came from the values, and not from a controller. */}}
{{- define "weir.appliedAnnotations" -}}
{{- $applied := dict -}}
{{- range $manager := dig "metadata" "managedFields" list . -}}
  {{- $fields := dig "fieldsV1" "f:metadata" "f:annotations" dict $manager -}}
  {{- if or (hasKey $fields "f:meta.helm.sh/release-name") (eq $manager.manager "helm") -}}
    {{- range $name, $value := $.metadata.annotations -}}
      {{- if and (hasKey $fields (print "f:" $name)) (not (hasPrefix "meta.helm.sh/" $name)) -}}
        {{- $_ := set $applied $name $value -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $applied -}}
{{- end -}}

{{/* Prints "true" if the values change the pod template. */}}
{{- define "weir.changesPods" -}}
{{- if ne (dig "metadata" "annotations" "weir/template-checksum" "" .installed.statefulSet) (include "weir.podTemplate" . | sha256sum) }}true{{ end -}}
{{- end -}}
