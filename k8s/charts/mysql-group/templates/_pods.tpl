{{/*
A pod's securityContext. Takes a dict of `root` and `id`, the user and group ID, which may be null. No container sets its own
user, because the sidecar can kill mysqld only if both run as the same user.
*/}}
{{- define "mysql-group.podSecurityContext" -}}
runAsNonRoot: true
{{- if and .id (not .root.Values.omitUserIds) }}
runAsUser: {{ int64 .id }}
runAsGroup: {{ int64 .id }}
fsGroup: {{ int64 .id }}
{{- end }}
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{/*
The scheduling fields of a pod. Takes a dict of `root`, `site`, `own` (the values of the servers, caches or proxies),
`peers` (the labels of the pods to keep apart) and `defaults` (whether to add the chart's spreading and toleration).

Zone spreading is only a preference. A requirement would exclude nodes without a zone label, and would leave a pod
pending if its volume is in the same zone as a peer.
*/}}
{{- define "mysql-group.scheduling" -}}
{{- $peers := dict "matchLabels" .peers -}}
{{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers -}}
{{- $affinity := dict -}}
{{- if .defaults -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $host))) -}}
{{- end -}}
{{- range list .own .site -}}
{{- range $kind, $rules := .affinity }}{{ $_ := set $affinity $kind $rules }}{{ end -}}
{{- end -}}
{{- $zone := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" -}}
{{- $constraints := list -}}
{{- range .own.topologySpreadConstraints | default (ternary (list $zone) (list) .defaults) -}}
{{- $constraints = append $constraints (merge (dict "labelSelector" (.labelSelector | default $peers)) (omit . "labelSelector")) -}}
{{- end -}}
{{- $nodes := merge (dict) (.site.nodeSelector | default dict) (.own.nodeSelector | default dict) -}}
{{- $tolerations := concat (.site.tolerations | default list) (.own.tolerations | default list) -}}
{{- if .defaults -}}
{{- /* Present even without a taintNodeSelector, so that adding one later needs no restart. First, because Kubernetes uses the first match. */ -}}
{{- $taint := printf "shipstream.io/db-readonly-%s" (include "mysql-group.group" .root) -}}
{{- $tolerations = prepend $tolerations (dict "key" $taint "operator" "Exists" "effect" "NoExecute") -}}
{{- end -}}
{{- $fields := dict -}}
{{- range $name, $value := dict "affinity" $affinity "topologySpreadConstraints" $constraints "nodeSelector" $nodes "tolerations" $tolerations -}}
{{- if $value }}{{ $_ := set $fields $name $value }}{{ end -}}
{{- end -}}
{{- with $fields }}{{ toYaml . }}{{ end -}}
{{- end -}}
