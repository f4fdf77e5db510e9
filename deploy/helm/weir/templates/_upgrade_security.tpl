{{/* The upgrade checks of TLS, SASL and the other protections. _upgrade.tpl describes their output. */}}

{{- define "weir.upgrade.protocol" }}
{{- $hasPeers := and .installed.isRunning (gt .installed.replicas 1) }}
{{- range $name, $loss := dict "tls" "encryption" "sasl" "authentication and ACLs" }}
  {{- $old := get $.old $name }}
  {{- $new := get $.new $name }}
  {{- if and $old (not $new) }}
    confirm {{ $name }}.existingSecret: every listener would lose {{ $loss }}. Set {{ $name }}.existingSecret={{ $old }}, or confirm this.
  {{- end }}
  {{- if and $hasPeers (ne (empty $old) (empty $new)) }}
    refuse {{ $name }}.existingSecret: nodes with and without {{ upper $name }} cannot communicate. {{ include "weir.stopFirst" $ }}
  {{- end }}
{{- end }}
{{- if and .new.sasl (not .old.sasl) }}
  confirm sasl.existingSecret: only a new cluster creates the users node and admin. While the cluster runs, give them the Secret's passwords with `weir user set`, and confirm this.
{{- else if and .new.sasl (ne .old.sasl .new.sasl) }}
  {{- $old := lookup "v1" "Secret" .Release.Namespace .old.sasl | dig "data" dict }}
  {{- $new := lookup "v1" "Secret" .Release.Namespace .new.sasl | dig "data" dict }}
  {{- if and $old $new .installed.isRunning (ne (get $old "node-password") (get $new "node-password")) }}
    refuse sasl.existingSecret: the cluster would reject a node with another node-password. Copy that key from {{ .old.sasl }} to {{ .new.sasl }}.
  {{- end }}
{{- end }}
{{- if and $hasPeers .old.tls .new.tls (ne .old.tls .new.tls) }}
  {{- $old := lookup "v1" "Secret" .Release.Namespace .old.tls | dig "data" dict }}
  {{- $new := lookup "v1" "Secret" .Release.Namespace .new.tls | dig "data" dict }}
  {{- $changed := list }}
  {{- range list "ca.crt" "tls.crt" }}
    {{- if ne (get $old . | b64dec | nospace) (get $new . | b64dec | nospace) }}{{ $changed = append $changed . }}{{ end }}
  {{- end }}
  {{- if and $old $new (eq (len $changed) 2) }}
    refuse tls.existingSecret: {{ .new.tls }} has another CA and another certificate, so old and new nodes may not trust each other. Use three upgrades: add the new CA to ca.crt, replace the certificate, and remove the old CA.
  {{- end }}
{{- end }}
{{- end }}

{{/*
The values of each protection, from the weakest to the strongest. Values that are joined by | are
equal, and * stands for any other one. A change from one such value to another may be a loss.
*/}}
{{- define "weir.protections" -}}
allow.everyone.if.no.acl.found: ["*", unset|false]
connections.max.reauth.ms: [unset|0, "*"]
sasl.oauthbearer.allow.unverified.audience: ["*", unset|false]
sasl.oauthbearer.allow.unverified.issuer: ["*", unset|false]
sasl.oauthbearer.clock.skew.seconds: ["*", unset|30, "0"]
sasl.oauthbearer.expected.audience: [unset|, "*"]
sasl.oauthbearer.expected.issuer: [unset|, "*"]
sasl.oauthbearer.jwks.endpoint.url: [unset|, "*"]
sasl.oauthbearer.sub.claim.name: ["*"]
ssl.cipher.suites: [unset|, "*"]
ssl.client.auth: [unset|none|*, requested, required]
ssl.crl.location: [unset|, "*"]
ssl.enabled.protocols: ["*", "unset|tlsv1.2,tlsv1.3|tlsv1.3,tlsv1.2", tlsv1.3]
ssl.endpoint.identification.algorithm: ["*", unset|https]
ssl.principal.mapping.rules: ["*"]
ssl.protocol: ["*", unset|tlsv1.3]
ssl.truststore.certificates: ["*"]
ssl.truststore.location: [unset, "*"]
weir.audit.log.file: [unset|, "*"]
weir.close.connections.of.deleted.users: ["*", unset|true]
weir.remote.snapshot.scram.credentials: ["*", unset|false]
weir.remote.storage.kms.key.id: [unset|, "*"]
weir.remote.storage.server.side.encryption: [unset|, "*"]
{{- end -}}

{{- define "weir.upgrade.securitySettings" }}
{{- $protections := include "weir.protections" . | fromYaml }}
{{- range $name := keys .old.settings .new.settings | uniq | sortAlpha }}
  {{- $ofListener := regexReplaceAll `^(listener\.name\.\w+\.)(oauthbearer|plain|scram-sha-\d+)\.` $name "${1}" }}
  {{- $base := regexReplaceAll `^listener\.name\.\w+\.` $ofListener "" }}
  {{- /* weir.upgrade.protocol covers the settings that follow from tls and sasl. */}}
  {{- $isOfChart := regexMatch `^(listener\.name\.(internal|controller)\.ssl\.|ssl\.truststore\.location)` $name }}
  {{- if and (hasKey $protections $base) (not $isOfChart) }}
    {{- $ranks := list }}
    {{- $values := list }}
    {{- range $settings := list $.old.settings $.new.settings }}
      {{- /* As in Kafka, a SASL listener ignores ssl.client.auth without its prefix. */}}
      {{- $inherits := not (and (eq $base "ssl.client.auth") (hasKey $settings "sasl.jaas.config")) }}
      {{- $value := dig $name (dig $ofListener (ternary (dig $base "unset" $settings) "unset" $inherits) $settings) $settings }}
      {{- $rank := 0 }}
      {{- $isListed := false }}
      {{- range $index, $level := get $protections $base }}
        {{- if has (lower $value | nospace) (splitList "|" $level) }}
          {{- $rank = $index }}
          {{- $isListed = true }}
        {{- else if and (not $isListed) (hasSuffix "*" $level) }}
          {{- $rank = $index }}
        {{- end }}
      {{- end }}
      {{- $ranks = append $ranks $rank }}
      {{- $values = append $values (ternary "" $value $isListed) }}
    {{- end }}
    {{- if or (lt (last $ranks) (first $ranks)) (and (eq (first $ranks) (last $ranks)) (ne (first $values) (last $values))) }}
      confirm settings.{{ $name }}: this change can weaken the cluster's security. Restore the setting, or confirm this.
    {{- end }}
  {{- end }}
{{- end }}
{{- range $name, $value := .old.env }}
  {{- $restricts := or (hasPrefix "SSL_CERT_" $name) (and (regexMatch `_OPTS$|JAVA_\w*OPTIONS$|^EXTRA_ARGS$` $name) (regexMatch `-D|@|OptionsFile|KeyRef` $value)) }}
  {{- if and $restricts (ne $value (get $.new.env $name)) }}
    confirm env.{{ $name }}: this variable can hold restrictions of TLS and SASL. Restore it, or confirm the change.
  {{- end }}
{{- end }}
{{- end }}
