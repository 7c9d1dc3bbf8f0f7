{{/* The values that an upgrade must not drop by omission, each with what would be lost and how to turn it off. */}}
{{- define "mysql-group.protectedValues" -}}
accounts.existingSecret: [the accounts' passwords and replace them with generated ones, ""]
accounts.users: [the rotation of the declared accounts' passwords, {advice: "set accounts.users: [], which locks those accounts"}]
application.requireTls: [the requirement that applications use TLS, false]
backup.enabled: [the backups and the archive of the binary log, false]
cache.enabled: [the caches, false]
cache.existingSecret: [the caches' password and replace it with a generated one, ""]
certificates.certManager: [the renewal of the certificates, false]
controllers.mysqlSecret: [the controllers' passwords and replace them with others, ""]
mysql.settings: [the servers' settings at the next rollout, {}]
proxy.enabled: [the proxy and its Service, false]
serviceMonitor.enabled: [the metrics that alerts need, false]
spec.dns:
  - the updates of the DNS record
  - advice: |-
      first run: kubectl --namespace {{ .Release.Namespace }} patch mysqlfailovergroup {{ include "mysql-group.group" . }} --type merge --patch '{"spec":{"dns":null}}'
verify.schedule: [the scheduled comparison of the sites' data, ""]
{{- end -}}

{{/* Refuses an upgrade that would remove a part of the group, or start an older MySQL on the primary's data. Takes a dict of `root` and `found`. */}}
{{- define "mysql-group.checkUpgrade" -}}
{{- $root := .root -}}
{{- $inUse := dig "metadata" "annotations" "bloodraven.shipstream.io/values-in-use" "" .found | splitList "," -}}
{{- if not (dig "spec" "dns" "" .found) }}{{ $inUse = without $inUse "spec.dns" }}{{ end -}}
{{- /* Release 0.4.0 wrote no annotation, so its largest parts are found by their objects. */ -}}
{{- if dig "spec" "dragonfly" "enabled" false .found }}{{ $inUse = append $inUse "cache.enabled" }}{{ end -}}
{{- range $path, $name := dict "backup.enabled" (include "mysql-group.archiver" $root) "proxy.enabled" (printf "%s-proxy" (include "mysql-group.fullname" $root)) -}}
{{- $account := lookup "v1" "ServiceAccount" $root.Release.Namespace $name -}}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $account) $root.Release.Name }}{{ $inUse = append $inUse $path }}{{ end -}}
{{- end -}}
{{- include "shared.checkRemovals" (dict "root" $root "protected" (include "mysql-group.protectedValues" $root) "inUse" $inUse) -}}
{{- /* Only the primary counts: to abandon an upgrade that has reached only replicas, they are given empty volumes. */ -}}
{{- $primary := dig "status" "activeSite" "" .found | default (dig "metadata" "annotations" "bloodraven.shipstream.io/last-failover-target" "" .found) -}}
{{- $image := $root.Values.mysql.image -}}
{{- $wanted := regexFind `^([89]|[1-9][0-9])\.[0-9]+` (toString $image.tag) -}}
{{- range dig "status" "sites" (list) .found -}}
{{- $running := regexFind `^[0-9]+\.[0-9]+` (.version | default "") -}}
{{- if and (eq .name $primary) $wanted $running (not $image.digest) (semverCompare (printf "<%s.0" $running) (printf "%s.0" $wanted)) -}}
{{- fail (printf "mysql.image.tag: nothing was changed, because MySQL %s cannot open the data of the primary %q, which runs %s. Pass the release's values file with --values, or set the tag to %s or later" $wanted .name .version $running) -}}
{{- end -}}
{{- end -}}
{{- end -}}
