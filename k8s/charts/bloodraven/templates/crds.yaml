{{- /* Skip a CRD that this release does not own, or Helm would reject the whole release. */ -}}
{{- $files := list -}}
{{- if .Values.crds.install }}{{ $files = append $files "mysqlfailovergroups.shipstream.io" }}{{ end -}}
{{- if .Values.crds.dnsEndpoint }}{{ $files = append $files "dnsendpoints.externaldns.k8s.io" }}{{ end -}}
{{- range $name := $files }}
{{- $found := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name }}
{{- $owner := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found }}
{{- $space := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" $found }}
{{- if or (not $found) (and (eq $owner $.Release.Name) (eq $space $.Release.Namespace)) }}
{{- $definition := include "bloodraven.file" (dict "root" $ "path" (printf "files/crds/%s.yaml" $name)) | fromYaml }}
{{- $kept := dict "helm.sh/resource-policy" "keep" }}
{{- $_ := set $definition.metadata "annotations" (merge $kept ($definition.metadata.annotations | default dict)) }}
{{- $_ := set $definition.metadata "labels" (include "bloodraven.labels" $ | fromYaml) }}
---
{{ toYaml $definition }}
{{- end }}
{{- end }}
