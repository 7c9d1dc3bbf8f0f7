{{- /*
The controllers create their Leases themselves. Helm creates Leases after Deployments, so as ordinary objects of the release
they would fail the installation whenever a pod is faster. As hooks they are only deleted, on uninstall.

A Lease that an earlier chart has created stays an ordinary object, or the upgrade would delete it under its leader.
*/ -}}
{{- $ := . -}}
{{- range $program, $_ := include "bloodraven.programs" . | fromYaml }}
{{- $name := printf "bloodraven-%s%s" $program (empty $.Values.allNamespaces | ternary (printf ".%s" (include "bloodraven.groupsNamespace" $)) "") }}
{{- $owner := lookup "coordination.k8s.io/v1" "Lease" $.Release.Namespace $name | dig "metadata" "annotations" "meta.helm.sh/release-name" "" }}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: {{ $name | quote }}
  labels: {{- include "bloodraven.labels" $ | nindent 4 }}
  {{- if ne $owner $.Release.Name }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
{{- end }}
