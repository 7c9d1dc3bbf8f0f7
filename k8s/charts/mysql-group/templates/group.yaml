{{- include "mysql-group.check" . -}}
{{- $group := include "mysql-group.group" . -}}
{{- $fullname := include "mysql-group.fullname" . -}}
{{- /* The controllers also store the failover record in these annotations, so preserve the existing values. */ -}}
{{- $found := lookup "shipstream.io/v1alpha1" "MysqlFailoverGroup" .Release.Namespace $group -}}
{{- include "mysql-group.checkEncryption" (dict "root" . "found" $found) -}}
{{- include "mysql-group.checkUpgrade" (dict "root" . "found" $found) -}}
{{- $record := dict -}}
{{- range $name, $value := dig "metadata" "annotations" (dict) $found -}}
{{- if hasPrefix "bloodraven.shipstream.io/last-failover" $name }}{{ $_ := set $record $name $value }}{{ end -}}
{{- end -}}
{{- if not $record -}}
{{- /* A new group starts as if it had failed over to its initial primary long ago. */ -}}
{{- $record = dict "bloodraven.shipstream.io/last-failover" "2000-01-01T00:00:00Z" "bloodraven.shipstream.io/last-failover-target" (include "mysql-group.firstPrimary" .) -}}
{{- end -}}
{{- /* The API server refuses these changes too, but only after Helm has changed the other objects. */ -}}
{{- $retired := dig "spec" "retiredSites" (list) $found -}}
{{- $before := list -}}
{{- range dig "spec" "sites" (list) $found }}{{ $before = append $before .name }}{{ end -}}
{{- range .Values.sites -}}
{{- if and (has .name $retired) (not (has .name $before)) -}}
{{- fail (printf "sites: %q was retired; give the new site another name" .name) -}}
{{- end -}}
{{- $before = without $before .name -}}
{{- end -}}
{{- range $before -}}
{{- if not (has . $retired) -}}
{{- fail (printf "sites: %q is missing, and nothing was changed; to remove it, first run: kubectl bloodraven retire %s %s" . $group .) -}}
{{- end -}}
{{- end -}}
{{- /* `choose` makes a DisasterRecovery site a candidate. Older values would fence it again, or stop its promotion. */ -}}
{{- $roles := include "mysql-group.roles" . | fromJson -}}
{{- $primary := dig "status" "activeSite" "" $found -}}
{{- range $live := dig "spec" "sites" (list) $found -}}
{{- range $.Values.sites -}}
{{- if and (eq .name $live.name) (eq $live.role "PrimaryCandidate") (ne (get $roles .name) $live.role) (or (not $primary) (eq .name $primary)) -}}
{{- fail (printf "sites: %q %s, so it cannot become %s, and nothing was changed; give it the role PrimaryCandidate in your values, or first fail over to another site" .name (ternary "is the primary" "may be about to become the primary" (eq .name $primary)) .role) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $sites := list -}}
{{- range .Values.sites -}}
{{- $site := dict "name" .name "role" (get $roles .name) "host" (printf "%s-%s.%s.svc" $fullname .name $.Release.Namespace) "adminPort" 33062 -}}
{{- with .lbIP }}{{ $_ := set $site "lbIP" . }}{{ end -}}
{{- with .taintNodeSelector }}{{ $_ := set $site "taintNodeSelector" . }}{{ end -}}
{{- if $.Values.cache.enabled -}}
{{- $_ := set $site "dragonfly" (dict "host" (printf "cache-%s-%s.%s.svc" $group .name $.Release.Namespace)) -}}
{{- end -}}
{{- $sites = append $sites $site -}}
{{- end -}}
{{- /* The default is here and not in values.yaml, so that it also applies after --reuse-values. */ -}}
{{- $spec := dict "sites" $sites "binaryLogs" (dict "autoPurge" (dig "binaryLogs" "autoPurge" true (.Values.spec | default dict))) -}}
{{- with include "mysql-group.credentials" . | fromYaml -}}
{{- $_ := set $spec "credentials" . -}}
{{- $_ := set $record "bloodraven.shipstream.io/isolation" (pick (include "mysql-group.isolation" $ | fromYaml) "accounts" "certificates" | toJson) -}}
{{- end -}}
{{- with include "shared.valuesInUse" (dict "root" . "protected" (include "mysql-group.protectedValues" .)) -}}
{{- $_ := set $record "bloodraven.shipstream.io/values-in-use" . -}}
{{- end -}}
{{- with .Values.mysql.storage.maxSize -}}
{{- $_ := set $record "bloodraven.shipstream.io/max-volume-size" . -}}
{{- end -}}
{{- with include "mysql-group.wasInstalledEncrypted" . -}}
{{- $_ := set $record "bloodraven.shipstream.io/installed-encrypted" . -}}
{{- end -}}
{{- if .Values.cache.enabled -}}
{{- $_ := set $spec "dragonfly" (dict "enabled" true "auth" (dict "secretName" (include "mysql-group.cacheSecret" .))) -}}
{{- end -}}
{{- with (.Values.spec).source -}}
{{- $tls := merge (deepCopy (.tls | default dict)) (dict "caFile" "/etc/bloodraven/source-ca/ca.crt") -}}
{{- $_ := set $spec "source" (dict "secretName" (include "mysql-group.sourceSecret" $) "tls" $tls) -}}
{{- end -}}
apiVersion: shipstream.io/v1alpha1
kind: MysqlFailoverGroup
metadata:
  name: {{ $group | quote }}
  labels: {{- include "mysql-group.labels" . | nindent 4 }}
  annotations: {{- toYaml $record | nindent 4 }}
spec: {{- toYaml (mergeOverwrite (deepCopy .Values.spec) (include "mysql-group.keptSpec" . | fromJson) $spec) | nindent 2 }}
