{{/* The sites' roles by name, as JSON. A site without a role keeps its installed one, and a new site is a candidate. */}}
{{- define "mysql-group.roles" -}}
{{- $found := lookup "shipstream.io/v1alpha1" "MysqlFailoverGroup" .Release.Namespace (include "mysql-group.group" .) -}}
{{- $installed := dict -}}
{{- range dig "spec" "sites" (list) $found }}{{ $_ := set $installed .name .role }}{{ end -}}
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

{{/*
Not empty if an optional part is enabled. By default a new group has it, and an installed one if it has the part's object. Takes a list
of the root, the value, and that object's API version, kind and name.
*/}}
{{- define "mysql-group.hasPart" -}}
{{- $root := first . -}}
{{- if kindIs "bool" (index . 1) -}}
{{- ternary "true" "" (index . 1) -}}
{{- else if not (lookup "shipstream.io/v1alpha1" "MysqlFailoverGroup" $root.Release.Namespace (include "mysql-group.group" $root)) }}true
{{- else if lookup (index . 2) (index . 3) $root.Release.Namespace (index . 4) }}true
{{- end -}}
{{- end -}}

{{- define "mysql-group.hasPolicies" -}}
{{- include "mysql-group.hasPart" (list . (.Values.networkPolicies).enabled "networking.k8s.io/v1" "NetworkPolicy" (include "mysql-group.fullname" .)) -}}
{{- end -}}

{{- define "mysql-group.hasRollouts" -}}
{{- include "mysql-group.hasPart" (list . (.Values.rollout).afterUpgrade "v1" "ServiceAccount" (printf "rollout-%s" (include "mysql-group.group" .))) -}}
{{- end -}}

{{/* The name of a volume that exists if the group is installed on retained data. */}}
{{- define "mysql-group.firstVolume" -}}
data-{{ include "mysql-group.fullname" . }}-{{ (first .Values.sites).name }}-0
{{- end -}}

{{/* What a render without a cluster assumes about an installed group, as a YAML list. See _shared.tpl. */}}
{{- define "mysql-group.assumptions" -}}
{{- $name := include "mysql-group.group" . -}}
{{- $group := printf "shipstream.io/v1alpha1, mysqlfailovergroups, %q" $name -}}
{{- $isolation := include "mysql-group.isolation" . | fromYaml -}}
{{- if not (kindIs "bool" (.Values.networkPolicies).enabled) }}
- when: [{{ $group }}]
  then: [[networking.k8s.io/v1, networkpolicies, {{ include "mysql-group.fullname" . }}]]
  problem: the installed group has no NetworkPolicies. Set networkPolicies.enabled to true to add them, or to false
{{- end }}
{{- if not (kindIs "bool" (.Values.rollout).afterUpgrade) }}
- when: [{{ $group }}]
  then: [[v1, serviceaccounts, rollout-{{ $name }}]]
  problem: a sync has not restarted the installed group's servers so far. Set rollout.afterUpgrade to true to allow that, or to false
{{- end }}
{{- /* The default sites of release 0.4.0. Any other list had to name its roles. */}}
{{- if eq (toJson .Values.sites) `[{"name":"iad"},{"name":"pdx"},{"name":"ord"}]` }}
- when: [{{ $group }}, /spec/sites/2/role, DisasterRecovery]
  then: []
  problem: the installed site ord is a DisasterRecovery site. List the sites with their roles in the value sites
{{- end }}
{{- if $isolation.certificates }}
- when: [{{ $group }}]
  then: [[{{ $group }}, /spec/credentials/mysqlCASecret]]
  problem: the installed group has no CA of its own, which cannot be changed. Set isolation.certificates to false
{{- end }}
{{- $accounts := printf "v1, secrets, %q" (include "mysql-group.mysqlSecret" .) }}
{{- if not $isolation.accounts }}
{{- else if .Values.controllers.mysqlSecret }}
- when: [{{ $accounts }}]
  then: [[{{ $accounts }}, /metadata/labels/bloodraven.shipstream.io~1credentials-for, {{ $name | quote }}]]
  problem: {{ include "mysql-group.unlabelledSecret" . | quote }}
{{- else if not (.Values.accounts).resetPasswords }}
{{- /* `kubectl apply` creates a new group's volumes and pods before the Job runs, but no pod gets an address without its Secrets. */}}
{{- $server := printf "%s-%s" (include "mysql-group.fullname" .) (first .Values.sites).name }}
- when: [v1, pods, {{ $server }}-0, /status/podIP]
  then: [[{{ $accounts }}]]
  problem: &passwords >-
    the group has data, but no passwords of its own. If it uses the controllers' shared ones, set isolation.accounts to false.
    Otherwise put them in a Secret, and set controllers.mysqlSecret
- when: [v1, persistentvolumeclaims, {{ include "mysql-group.firstVolume" . }}]
  then: [[{{ $accounts }}], [apps/v1, statefulsets, {{ $server }}]]
  problem: *passwords
{{- end }}
{{- end -}}

{{- define "mysql-group.unlabelledSecret" -}}
controllers.mysqlSecret: the Secret {{ .Values.controllers.mysqlSecret }} lacks the label bloodraven.shipstream.io/credentials-for={{ include "mysql-group.group" . }}.
{{- " " }}Add it if only this group uses the Secret. Otherwise remove the value to get generated passwords, or set isolation.accounts to false to share them
{{- end -}}
