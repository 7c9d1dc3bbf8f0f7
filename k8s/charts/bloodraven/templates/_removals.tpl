{{/* The values that an upgrade must not drop by omission, each with what would be lost and how to turn it off. */}}
{{- define "bloodraven.protectedValues" -}}
allNamespaces: [the failovers of the groups in other namespaces, false]
certificates.certManager: [the renewal of the certificates, false]
groupsNamespace: [the failovers of the groups in that namespace, ""]
mysql.existingSecret: [the controllers' passwords and replace them with generated ones, ""]
networkPolicies.enabled: [the NetworkPolicies, false]
policy.allowedDnsNames: [the limit on the groups' DNS names, []]
policy.allowedNodeLabels: [the limit on the nodes that groups may taint, []]
policy.allowedPodLabels: [the limit on the pods that groups may label, []]
prometheusRule.enabled: [the alerts, false]
serviceMonitor.enabled: [the metrics that alerts need, false]
{{- end -}}

{{/* The protected values that are in use, separated by commas. The next upgrade finds them in an annotation. */}}
{{- define "bloodraven.valuesInUse" -}}
{{- $inUse := list -}}
{{- range $path, $_ := include "bloodraven.protectedValues" . | fromYaml -}}
{{- $value := $.Values -}}
{{- range splitList "." $path }}{{ $value = index ($value | default dict) . }}{{ end -}}
{{- if $value }}{{ $inUse = append $inUse $path }}{{ end -}}
{{- end -}}
{{- join "," $inUse -}}
{{- end -}}

{{/*
Refuses values that omit one that the release uses. Helm resets all omitted values as soon as an upgrade is given any. Takes a dict of
`root` and `inUse`, the list of their paths.
*/}}
{{- define "bloodraven.checkRemovals" -}}
{{- $lost := list -}}
{{- range $path, $about := include "bloodraven.protectedValues" .root | fromYaml -}}
{{- $value := $.root.Values -}}
{{- range splitList "." $path }}{{ $value = index ($value | default dict) . }}{{ end -}}
{{- if and (has $path $.inUse) (kindIs "invalid" $value) -}}
{{- $lost = append $lost (printf "  %s. If you intend that, set %s: %s" (first $about) $path (last $about | toJson)) -}}
{{- end -}}
{{- end -}}
{{- with $lost -}}
{{- fail (printf "nothing was changed, because these values would remove:\n%s\nOtherwise pass the release's values file with --values. To write it, run: helm get values %s --output yaml --namespace %s" (join "\n" .) $.root.Release.Name $.root.Release.Namespace) -}}
{{- end -}}
{{- end -}}
