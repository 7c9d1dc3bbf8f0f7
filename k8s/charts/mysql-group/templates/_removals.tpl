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
mysql.storage.maxSize: [the automatic growth of the volumes, ""]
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
{{- if and (eq (dig "spec" "sites" (list) .found | len) 1) (eq (toJson $root.Values.sites) `[{"name":"iad"},{"name":"pdx"},{"name":"ord"}]`) -}}
{{- fail "sites: nothing was changed, because the default sites would be added to a group of one for good. If you intend that, give one of them its role. Otherwise pass the release's values file with --values" -}}
{{- end -}}
{{- /* The default cannot be told from an omission, after which the hook would restart every server with less memory. */ -}}
{{- range $site := $root.Values.sites -}}
{{- if and (not $site.resources) (eq (toString (($root.Values.mysql.resources).limits).memory) "2Gi") (include "mysql-group.hasRollouts" $root) -}}
{{- range dig "spec" "template" "spec" "containers" (list) (lookup "apps/v1" "StatefulSet" $root.Release.Namespace (printf "%s-%s" (include "mysql-group.fullname" $root) $site.name)) -}}
{{- $limit := dig "resources" "limits" "memory" "0" . -}}
{{- if and (eq .name "mysql") (gt (include "mysql-group.bytes" $limit | int64) 2147483648) -}}
{{- fail (printf "mysql.resources: nothing was changed, because these values would lower the memory of site %q from %s to the default. If you intend that, set the limit to 2048Mi. Otherwise pass the release's values file with --values" $site.name $limit) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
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
