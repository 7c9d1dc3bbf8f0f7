{{/*
The group's certificates, as a JSON array in the form of _shared.tpl. Each site has one for its sidecar and one for its server, and the proxies
share one. Either the group's own CA signs them all, and one for the controllers, or the two CAs of the controllers' release do.
*/}}
{{- define "mysql-group.certificates" -}}
{{- $group := include "mysql-group.group" . -}}
{{- $fullname := include "mysql-group.fullname" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $isOwn := (include "mysql-group.isolation" . | fromYaml).certificates -}}
{{- $signers := dict -}}
{{- range list "sidecar" "mysql" -}}
{{- $shared := dict "namespace" ($.Values.controllers.namespace | default $namespace) "name" (printf "%s-%s-authority" (include "mysql-group.controllers" $) .) -}}
{{- $_ := set $signers . (ternary (dict "namespace" $namespace "name" (printf "%s-authority" $fullname)) $shared $isOwn) -}}
{{- end -}}
{{- $all := list -}}
{{- if $isOwn -}}
{{- $labels := dict "bloodraven.shipstream.io/credentials-for" $group -}}
{{- $all = append $all (dict "name" (printf "%s-controllers-tls" $fullname) "signer" $signers.sidecar "hosts" (list "controller.bloodraven") "labels" $labels) -}}
{{- end -}}
{{- $services := dict -}}
{{- if (.Values.proxy).enabled }}{{ $_ := set $services "proxy" (list "proxy") }}{{ end -}}
{{- range .Values.sites -}}
{{- $_ := set $services .name (list .name "primary" "replicas") -}}
{{- $hosts := list (printf "%s.%s.%s.sidecar.bloodraven" .name $group $namespace) -}}
{{- $all = append $all (dict "name" (printf "%s-%s-sidecar" $fullname .name) "signer" $signers.sidecar "hosts" $hosts) -}}
{{- end -}}
{{- range $owner, $names := $services -}}
{{- $hosts := list -}}
{{- range $service := $names -}}
{{- range list "" (printf ".%s" $namespace) (printf ".%s.svc" $namespace) (printf ".%s.svc.cluster.local" $namespace) -}}
{{- $hosts = append $hosts (printf "%s-%s%s" $fullname $service .) -}}
{{- end -}}
{{- end -}}
{{- $all = append $all (dict "name" (printf "%s-%s-mysql" $fullname $owner) "signer" $signers.mysql "hosts" $hosts) -}}
{{- end -}}
{{- toJson $all -}}
{{- end -}}

{{/* Not empty if the group has its own CA, and the chart generates it. One that it generated before cert-manager is kept, because the servers trust it. */}}
{{- define "mysql-group.generatesAuthority" -}}
{{- if (include "mysql-group.isolation" . | fromYaml).certificates -}}
{{- $found := lookup "v1" "Secret" .Release.Namespace (printf "%s-authority" (include "mysql-group.fullname" .)) -}}
{{- if or (not .Values.certificates.certManager) (and $found (not (dig "metadata" "annotations" "cert-manager.io/certificate-name" "" $found))) }}true{{ end -}}
{{- end -}}
{{- end -}}
