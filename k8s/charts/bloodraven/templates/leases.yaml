{{- /* The controllers would create these Leases themselves. Declaring them here deletes them on uninstall. */ -}}
{{- $ := . -}}
{{- range $name, $_ := include "bloodraven.programs" . | fromYaml }}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: {{ printf "bloodraven-%s%s" $name ($.Values.allNamespaces | ternary "" (printf ".%s" (include "bloodraven.groupsNamespace" $))) | quote }}
  labels: {{- include "bloodraven.labels" $ | nindent 4 }}
{{- end }}
