{{/* The sites' roles by name, as JSON. A site without a role keeps its installed one, and a new site is a candidate. */}}
{{- define "mysql-group.roles" -}}
{{- $found := lookup "shipstream.io/v1alpha1" "MysqlFailoverGroup" .Release.Namespace (include "mysql-group.group" .) -}}
{{- $installed := dict -}}
{{- range dig "spec" "sites" (list) $found }}{{ $_ := set $installed .name .role }}{{ end -}}
{{- /*
Argo CD renders without a cluster, where even the ConfigMap that every namespace has is missing. The group may then be one
that release 0.4.0 installed with its default sites.
*/ -}}
{{- $hasDefaultSites := eq (toJson .Values.sites) `[{"name":"iad"},{"name":"pdx"},{"name":"ord"}]` -}}
{{- if and $hasDefaultSites (.Values.accounts).existingSecret (not $found) -}}
{{- if not (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt") }}{{ $_ := set $installed "ord" "DisasterRecovery" }}{{ end -}}
{{- end -}}
{{- $roles := dict -}}
{{- range .Values.sites }}{{ $_ := set $roles .name (.role | default (get $installed .name) | default "PrimaryCandidate") }}{{ end -}}
{{- toJson $roles -}}
{{- end -}}

{{/*
The fields of the installed spec that protect data and that the values omit, as JSON. The chart renders them again, because Helm
would remove them in an upgrade without the values file.
*/}}
{{- define "mysql-group.keptSpec" -}}
{{- $found := lookup "shipstream.io/v1alpha1" "MysqlFailoverGroup" .Release.Namespace (include "mysql-group.group" .) -}}
{{- $installed := dig "spec" (dict) $found -}}
{{- $wanted := .Values.spec | default dict -}}
{{- $kept := dict -}}
{{- /* No manager owns the Async that release 0.4.0 defaulted, so it stays anyway. If it were rendered, a rollback could bring it back. */ -}}
{{- $isOwned := contains `"f:durability"` (dig "metadata" "managedFields" (list) $found | toJson) -}}
{{- if and $installed.durability (not $wanted.durability) (or $isOwned (ne $installed.durability "Async")) -}}
{{- $_ := set $kept "durability" $installed.durability -}}
{{- end -}}
{{- $semiSync := pick ($installed.semiSync | default dict) "waitCount" "minWaitCount" -}}
{{- /* The CRD's default. */ -}}
{{- if eq (toString $semiSync.waitCount) "1" }}{{ $_ := unset $semiSync "waitCount" }}{{ end -}}
{{- /* SemiSync without a floor asks for the highest one. */ -}}
{{- if eq (toString $wanted.durability) "SemiSync" }}{{ $_ := unset $semiSync "minWaitCount" }}{{ end -}}
{{- $replication := pick ($installed.replication | default dict) "rejoin" "maxDataLossSeconds" -}}
{{- range $section, $fields := dict "semiSync" $semiSync "replication" $replication -}}
{{- range $name, $value := get $wanted $section | default dict -}}
{{- if not (kindIs "invalid" $value) }}{{ $_ := unset $fields $name }}{{ end -}}
{{- end -}}
{{- if $fields }}{{ $_ := set $kept $section $fields }}{{ end -}}
{{- end -}}
{{- toJson $kept -}}
{{- end -}}
