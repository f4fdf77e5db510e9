{{/*
Refuses an upgrade that would stop or expose the installed cluster.

Each check gets the root with the revisions .old and .new, and prints one line for each problem:
  refuse VALUE: TEXT     The upgrade cannot go ahead.
  confirm VALUE: TEXT    It can if confirmChanges names the value.
*/}}

{{- define "weir.checkUpgrade" -}}
{{- include "weir.readInstalled" . -}}
{{- $lines := include "weir.upgrade.name" . -}}
{{- range .installed.templates -}}
  {{- if not (dig "metadata" "annotations" "weir/server.properties" "" .) -}}
    {{- fail "the upgrade is refused, and nothing has changed. The installed pods mount a ConfigMap that this chart would delete. Upgrade to the chart 0.4.0 first; see CHANGELOG.md." -}}
  {{- end -}}
{{- end -}}
{{- with .installed.templates -}}
  {{- $_ := set $ "old" (include "weir.revision" (list $ (first .)) | fromJson) -}}
  {{- $_ := set $ "new" (include "weir.revision" (list $ (include "weir.podTemplate" $ | fromYaml)) | fromJson) -}}
  {{- range list "quorum" "volumes" "protocol" "securitySettings" "external" "settings" "dependencies" "pods" -}}
    {{- $lines = print $lines "\n" (include (print "weir.upgrade." .) $) -}}
  {{- end -}}
{{- end -}}
{{- $problems := list -}}
{{- $entries := list -}}
{{- range regexFindAll `(refuse|confirm) .*` $lines -1 -}}
  {{- $line := splitn " " 2 . -}}
  {{- $entry := printf "%s@%d" (regexFind `^[^:]+` $line._1) $.Release.Revision -}}
  {{- if eq $line._0 "confirm" }}{{ $entries = append $entries $entry }}{{ end -}}
  {{- if or (eq $line._0 "refuse") (not (has $entry ($.Values.confirmChanges | default list))) -}}
    {{- $problems = append $problems $line._1 -}}
  {{- end -}}
{{- end -}}
{{- if $problems -}}
  {{- $text := printf "the upgrade is refused, and nothing has changed.\n- %s" (uniq $problems | join "\n- ") -}}
  {{- $text = print $text "\nIf you did not mean to change a value, pass your values file or --reuse-values." -}}
  {{- with uniq $entries -}}
    {{- $text = printf "%s\nTo confirm, add --set 'confirmChanges={%s}'." $text (join "," .) -}}
  {{- end -}}
  {{- fail $text -}}
{{- end -}}
{{- end -}}

{{/* The procedure for a change that nodes of two revisions cannot share. */}}
{{- define "weir.stopFirst" -}}
{{- if not .installed.statefulSet }}First recreate the StatefulSet with an upgrade that changes no value. {{ end -}}
Stop the cluster with `kubectl scale -n {{ .Release.Namespace }} statefulset/{{ include "weir.name" . }} --replicas=0`, wait until its pods are gone, and then upgrade.
{{- end -}}

{{- define "weir.upgrade.name" }}
{{- $service := lookup "v1" "Service" .Release.Namespace (printf "%s-headless" (include "weir.name" .)) }}
{{- if and .Release.IsUpgrade (not .installed.statefulSet) (not $service) }}
  {{- range (lookup "policy/v1" "PodDisruptionBudget" .Release.Namespace "").items }}
    {{- if and (include "weir.isOwned" (list . $.Release)) (ne .metadata.name (include "weir.name" $)) }}
      refuse fullnameOverride: a new name would replace the cluster with an empty one. Set fullnameOverride={{ .metadata.name }}, or install a new release and migrate to it.
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "weir.upgrade.quorum" }}
{{- if ne .old.env.CONTROLLERS .new.env.CONTROLLERS }}
  refuse controllers: the installed cluster has controllers={{ .old.env.CONTROLLERS }}, and these values would change that to {{ .new.env.CONTROLLERS }}. Restore replicas and controllers, or install a new release and migrate to it.
{{- else if and (lt (int .Values.replicas) .installed.replicas) (not .Values.brokersAreDrained) }}
  refuse replicas: these values remove the brokers with ids from {{ int .Values.replicas }}. First drain each with `weir cluster balance --without ID --execute`, and then set brokersAreDrained=true.
{{- else if and (lt (int .Values.replicas) .installed.replicas) (not .installed.isRunning) }}
  confirm replicas: a stopped cluster cannot show that its brokers are drained. Start it with replicas={{ .installed.replicas }} first, or confirm this.
{{- end }}
{{- if and (ne .old.env.POD_DOMAIN .new.env.POD_DOMAIN) .installed.isRunning }}
  refuse clusterDomain: the nodes know each other by their names in {{ .old.env.POD_DOMAIN }}. {{ include "weir.stopFirst" . }}
{{- end }}
{{- end }}

{{- define "weir.upgrade.volumes" }}
{{- range dig "spec" "volumeClaimTemplates" list .installed.statefulSet }}
  {{- $orphan := printf "`kubectl delete -n %s statefulset/%s --cascade=orphan`" $.Release.Namespace (include "weir.name" $) }}
  {{- if ne (include "weir.quantity" .spec.resources.requests.storage) (include "weir.quantity" $.Values.persistence.size) }}
    refuse persistence.size: a StatefulSet cannot change the size of its claims, which is {{ .spec.resources.requests.storage }}. Resize each claim, run {{ $orphan }}, and then upgrade.
  {{- end }}
  {{- if ne (.spec.storageClassName | default "") ($.Values.persistence.storageClass | default "") }}
    refuse persistence.storageClass: a StatefulSet cannot change the class of its claims. Run {{ $orphan }}, upgrade, and then replace one disk at a time.
  {{- end }}
{{- end }}
{{- $old := .old.spec.securityContext }}
{{- $new := .new.spec.securityContext }}
{{- /* Kubernetes makes the files writable for a new fsGroup. The image's own user is 1000. */}}
{{- $hasNewGroup := and $new.fsGroup (ne (int $old.fsGroup) (int $new.fsGroup)) }}
{{- if and (ne (int ($old.runAsUser | default 1000)) (int ($new.runAsUser | default 1000))) (not $hasNewGroup) }}
  confirm podSecurityContext.runAsUser: another user cannot write the existing files. Change podSecurityContext.fsGroup in the same upgrade, or confirm that the user can.
{{- end }}
{{- end }}

{{/* The Services change at once, while the pods advertise their earlier addresses until they are replaced. */}}
{{- define "weir.upgrade.external" }}
{{- $external := include "weir.external" . | fromYaml }}
{{- $disconnects := "clients outside Kubernetes would lose their brokers. Confirm this once they can take an outage and a new address." }}
{{- if and .old.env.EXTERNAL_HOST (not $external.enabled) }}
  confirm external.enabled: {{ $disconnects }}
{{- else if .old.env.EXTERNAL_HOST }}
  {{- if ne (hasKey .old.env "EXTERNAL_PORT") (hasKey .new.env "EXTERNAL_PORT") }}
    confirm external.type: {{ $disconnects }}
  {{- else }}
    {{- range $value, $variable := dict "domain" "EXTERNAL_HOST" "port" "EXTERNAL_PORT" "firstNodePort" "EXTERNAL_FIRST_PORT" }}
      {{- if ne (get $.old.env $variable) (get $.new.env $variable) }}
        confirm external.{{ $value }}: {{ $disconnects }}
      {{- end }}
    {{- end }}
    {{- $shift := sub .new.env.EXTERNAL_FIRST_PORT .old.env.EXTERNAL_FIRST_PORT }}
    {{- if and $shift (lt $shift .installed.replicas) (lt (sub 0 $shift) (int .Values.replicas)) }}
      refuse external.firstNodePort: the new ports overlap those in use. Choose a separate range.
    {{- end }}
  {{- end }}
  {{- $service := lookup "v1" "Service" .Release.Namespace (printf "%s-0-ext" (include "weir.name" .)) }}
  {{- with $admitted := dig "spec" "loadBalancerSourceRanges" list $service }}
    {{- range $external.sourceRanges | default (list "0.0.0.0/0") }}
      {{- if not (has . $admitted) }}
        confirm external.sourceRanges: the load balancers would also admit {{ . }}. Restore the value, or confirm this.
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range $name, $value := omit (include "weir.appliedAnnotations" $service | fromJson) "external-dns.alpha.kubernetes.io/hostname" }}
    {{- if ne $value (get $external.annotations $name) }}
      confirm external.annotations: a change of {{ $name }} can replace the load balancers or make them public. Restore it, or confirm this.
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A rolling update deletes a pod before it learns that the new one lacks an object. */}}
{{- define "weir.upgrade.dependencies" }}
{{- $sources := list }}
{{- range .new.secretKeys }}
  {{- $sources = append $sources .value }}
  {{- if not (has . $.old.secretKeys) }}
    {{- $secret := lookup "v1" "Secret" $.Release.Namespace .name }}
    {{- if not $secret }}
      confirm {{ .value }}: the Secret {{ .name }} does not exist. Create it first. If this upgrade creates it, confirm that and add --no-hooks.
    {{- else if and .key (not (hasKey ($secret.data | default dict) .key)) }}
      confirm {{ .value }}: the Secret {{ .name }} lacks the key {{ .key }}. Add it first. If this upgrade adds it, confirm that and add --no-hooks.
    {{- end }}
  {{- end }}
{{- end }}
{{- range .old.secretKeys }}
  {{- $path := printf "/etc/weir/secrets/%s/" .name }}
  {{- if and (eq .value "secretMounts") (not (has . $.new.secretKeys)) (contains $path (toJson (list $.new.settings $.new.env))) }}
    refuse secretMounts: a setting or variable still names a file in {{ $path }}. Restore the mount, or remove that too.
  {{- else if and (hasPrefix "objectStore." .value) (not (has .value $sources)) }}
    confirm {{ .value }}: the brokers could lose their access to tiered records. Restore the value, or confirm that they no longer need it.
  {{- end }}
{{- end }}
{{- range list "podMonitor" "prometheusRule" }}
  {{- if and (get $.Values .).enabled (not ($.Capabilities.APIVersions.Has "monitoring.coreos.com/v1")) }}
    refuse {{ . }}.enabled: this object needs the Prometheus Operator. Install it first.
  {{- end }}
{{- end }}
{{- $old := .old.spec.serviceAccountName | default "default" }}
{{- $new := .new.spec.serviceAccountName }}
{{- $account := .Values.serviceAccount | default dict }}
{{- if and .Values.checkPods (not (or $account.create (has $new (list $old "default")))) }}
  {{- if not (lookup "v1" "ServiceAccount" .Release.Namespace $new) }}
    confirm serviceAccount.name: the account {{ $new }} does not exist. Create it first, or confirm that this upgrade creates it.
  {{- end }}
{{- end }}
{{- if and (ne $old "default") (get .new.settings "weir.remote.storage.url") (not .new.env.AWS_ACCESS_KEY_ID) }}
  {{- $annotations := dict }}
  {{- if $account.create }}
    {{- $annotations = lookup "v1" "ServiceAccount" .Release.Namespace $old | include "weir.appliedAnnotations" | fromJson }}
  {{- end }}
  {{- $kept := $account.annotations | default dict }}
  {{- if or (ne $old $new) (and $account.create (ne (toJson $kept) (merge $annotations $kept | toJson))) }}
    confirm serviceAccount: the brokers could lose the role with which they read tiered records. Restore the account and its annotations, or confirm that the new one has access.
  {{- end }}
{{- end }}
{{- $rack := include "weir.rack" . | fromYaml }}
{{- if and $rack.enabled (not $rack.createClusterRole) (eq (dig "metadata" "annotations" "weir/has-cluster-role" "" .installed.statefulSet) "true") }}
  confirm rack.createClusterRole: no pod can start unless its account may get nodes. Grant that first, and confirm this.
{{- end }}
{{- end }}

{{- define "weir.upgrade.pods" }}
{{- $status := .installed.statefulSet.status | default dict }}
{{- $resumes := and (eq (dig "spec" "updateStrategy" "type" "" .installed.statefulSet) "OnDelete") (lt (int $status.updatedReplicas) (int $status.replicas)) }}
{{- $replaces := and .installed.statefulSet (or $resumes (include "weir.changesPods" .)) }}
{{- /* With parallel pod management, Kubernetes deletes the last pod without regard to the others. */}}
{{- if and $replaces .installed.ready (eq .Values.updateStrategy "RollingUpdate") }}
  {{- $count := int (min .installed.replicas (int .Values.replicas)) }}
  {{- range until (int (sub $count 1)) }}
    {{- $pod := printf "%s-%d" (include "weir.name" $) . }}
    {{- if not (has $pod $.installed.ready) }}
      refuse updateStrategy: {{ $pod }} is not ready, and a rolling update would stop a second pod. Wait until it is ready. If it needs the new values, upgrade with updateStrategy=OnDelete and delete that pod.
    {{- end }}
  {{- end }}
{{- end }}
{{- $nodes := list }}
{{- range .installed.pods }}{{ $nodes = append $nodes .spec.nodeName | compact }}{{ end }}
{{- $wasRequired := .old.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution }}
{{- if and (eq .Values.antiAffinity.mode "required") (not $wasRequired) (ne (len $nodes) (len (uniq $nodes))) }}
  confirm antiAffinity.mode: some pods share a Kubernetes node, so a new pod may find none. Keep preferred, or confirm that there are enough nodes.
{{- end }}
{{- end }}
