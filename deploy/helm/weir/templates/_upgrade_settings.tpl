{{/*
The upgrade check of broker settings that are valid, but that would stop the cluster or delete its
records. _upgrade.tpl describes the output.
*/}}

{{- define "weir.upgrade.settings" }}
{{- $old := .old.settings }}
{{- $new := .new.settings }}
{{- $changed := list }}
{{- range keys $old $new }}{{ if ne (get $old .) (get $new .) }}{{ $changed = append $changed . }}{{ end }}{{ end }}
{{- if and (has "weir.cluster.id" $changed) (get $new "weir.cluster.id") }}
  confirm settings.weir.cluster.id: a node refuses the volume of another cluster. Remove the setting, or confirm that `weir cluster describe` shows this id.
{{- end }}
{{- if and (has "weir.replica.mode" $changed) (eq (get $new "weir.replica.mode" | lower) "shadow") }}
  refuse settings.weir.replica.mode: no broker would lead a partition. Remove the setting.
{{- end }}
{{- range list "weir.remote.storage.url" "weir.remote.storage.endpoint" }}
  {{- if and (get $old "weir.remote.storage.url") (has . $changed) }}
    confirm settings.{{ . }}: the brokers could lose their access to tiered records. Restore the setting, or confirm that the objects are at the new address or are no longer needed.
  {{- end }}
{{- end }}

{{- /* A setting that is left out returns to its default. */}}
{{- $hasRetention := pick $new "log.retention.ms" "log.retention.minutes" "log.retention.hours" }}
{{- range $name, $default := dict "log.retention.ms" 604800000 "log.retention.minutes" 10080 "log.retention.hours" 168 "offsets.retention.minutes" 10080 }}
  {{- $value := get $old $name | int64 }}
  {{- if and (or (lt $value 0) (gt $value $default)) (not (or (hasKey $new $name) (and (hasPrefix "log." $name) $hasRetention))) }}
    refuse settings.{{ $name }}: without this setting, the brokers would delete data that is older than 7 days. Restore it, or set it to {{ $default }}.
  {{- end }}
{{- end }}
{{- if not (or (contains "delete" (dig "log.cleanup.policy" "delete" $old)) (hasKey $new "log.cleanup.policy")) }}
  refuse settings.log.cleanup.policy: without this setting, retention would delete the records of compacted topics. Restore it, or set it to delete.
{{- end }}

{{- if and .installed.isRunning (gt .installed.replicas 1) }}
  {{- range $name, $topics := dict "min.insync.replicas" "default" "transaction.state.log.min.isr" "transaction.state.log" "share.coordinator.state.topic.min.isr" "share.coordinator.state.topic" }}
    {{- $minimum := get $new $name | int }}
    {{- if and (gt $minimum (get $old $name | int)) (ge $minimum (get $old (print $topics ".replication.factor") | int)) }}
      confirm settings.{{ $name }}: writes with acks=all would fail whenever a pod restarts. Raise the replication factor first, or confirm this.
    {{- end }}
  {{- end }}
  {{- $heartbeat := max (dig "broker.heartbeat.interval.ms" 2000 $old) (dig "broker.heartbeat.interval.ms" 2000 $new) }}
  {{- $session := min (get $old "broker.session.timeout.ms" | int | default 9000) (get $new "broker.session.timeout.ms" | int | default 9000) }}
  {{- range list "broker.heartbeat.interval.ms" "broker.session.timeout.ms" }}
    {{- if and (has . $changed) (ge $heartbeat $session) }}
      refuse settings.{{ . }}: a controller of one revision would fence the brokers of the other. Change it in steps that keep both heartbeat intervals below both session timeouts.
    {{- end }}
  {{- end }}
  {{- range list "ssl.enabled.protocols" "ssl.cipher.suites" }}
    {{- $before := regexFindAll `[^, ]+` (get $old .) -1 | uniq }}
    {{- $after := regexFindAll `[^, ]+` (get $new .) -1 | uniq }}
    {{- if and $before $after (eq (len (concat $before $after | uniq)) (add (len $before) (len $after))) }}
      refuse settings.{{ . }}: old and new nodes would have no entry in common. Add the new entries in one upgrade, and remove the old ones in the next.
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
