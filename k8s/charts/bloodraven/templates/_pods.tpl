{{/* A pod's securityContext. Takes a dict of `root` and `id`, the user and group ID. */}}
{{- define "bloodraven.podSecurityContext" -}}
runAsNonRoot: true
{{- if not .root.Values.omitUserIds }}
runAsUser: {{ .id }}
runAsGroup: {{ .id }}
fsGroup: {{ .id }}
{{- end }}
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{/*
The scheduling fields of a pod. Takes a dict of `root`, `own` (the values of the controllers or of NATS), `peers` (the
labels of the pods to keep apart), `hosts` (preferred, required or none) and optionally `matchLabelKeys`.

Zone spreading is only a preference. A requirement would exclude nodes without a zone label, and would leave a pod
pending if its volume is in the same zone as a peer.
*/}}
{{- define "bloodraven.scheduling" -}}
{{- $peers := dict "matchLabels" .peers -}}
{{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers -}}
{{- $affinity := dict -}}
{{- if eq .hosts "required" -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $host)) -}}
{{- else if ne .hosts "none" -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $host))) -}}
{{- end -}}
{{- range $kind, $rules := .own.affinity }}{{ $_ := set $affinity $kind $rules }}{{ end -}}
{{- $zone := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" -}}
{{- with .matchLabelKeys }}{{ $_ := set $zone "matchLabelKeys" . }}{{ end -}}
{{- $constraints := list -}}
{{- range .own.topologySpreadConstraints | default (list $zone) -}}
{{- $constraints = append $constraints (merge (dict "labelSelector" (.labelSelector | default $peers)) (omit . "labelSelector")) -}}
{{- end -}}
{{- $nodes := .own.nodeSelector | default .root.Values.nodeSelector -}}
{{- $tolerations := concat (.own.tolerations | default .root.Values.tolerations | default list) (include "bloodraven.taintTolerations" .root | fromYamlArray) -}}
{{- $fields := dict -}}
{{- range $name, $value := dict "affinity" $affinity "topologySpreadConstraints" $constraints "nodeSelector" $nodes "tolerations" $tolerations -}}
{{- if $value }}{{ $_ := set $fields $name $value }}{{ end -}}
{{- end -}}
{{- toYaml $fields -}}
{{- end -}}

{{/*
Tolerations for the groups' node taints. Without them, the controllers and NATS would be evicted to the primary's site,
and would fail together with it.
*/}}
{{- define "bloodraven.taintTolerations" -}}
{{- range .Values.nodeTaintGroups }}
- {key: "shipstream.io/db-readonly-{{ . }}", operator: Exists, effect: NoExecute}
{{- else }}
{{- if .Values.nodeTaints }}
{{- /* A toleration cannot match a key prefix. Kubernetes uses the first match, so pods still leave a failed node after the usual time. */}}
- {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 300}
- {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 300}
- {operator: Exists, effect: NoExecute}
{{- end }}
{{- end }}
{{- end -}}
