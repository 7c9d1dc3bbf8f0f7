{{- /* Expands the volumes before an upgrade. Without a cluster, only the Job can tell whether a size has changed. */ -}}
{{- $group := include "mysql-group.group" . -}}
{{- $sizes := dict -}}
{{- range .Values.sites -}}
{{- $_ := set $sizes (printf "mysql-%s-%s" $group .name) $.Values.mysql.storage.size -}}
{{- if $.Values.cache.enabled }}{{ $_ := set $sizes (printf "cache-%s-%s" $group .name) $.Values.cache.storage.size }}{{ end -}}
{{- end -}}
{{- $isNeeded := not (include "shared.hasCluster" .) -}}
{{- $args := list -}}
{{- $claims := list -}}
{{- range $name, $size := $sizes -}}
{{- $args = append $args (printf "%s=%s" $name $size) -}}
{{- $claims = append $claims (printf "data-%s-0" $name) -}}
{{- range dig "spec" "volumeClaimTemplates" (list) (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name) -}}
{{- if ne (include "mysql-group.bytes" .spec.resources.requests.storage) (include "mysql-group.bytes" $size) }}{{ $isNeeded = true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if $isNeeded }}
{{- /* The release's other objects do not exist yet when a hook runs before it, so these are hooks too. */}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $job := dict "root" . "verb" "volumes" "args" $args "annotations" $hook }}
{{- include "mysql-group.jobAccess" $job }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: {{ toJson $claims }}, verbs: [get, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: {{ keys $sizes | sortAlpha | toJson }}, verbs: [get, patch, delete]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [create]}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "mysql-group.hookMetadata" (set $job "hook" (merge (dict "helm.sh/hook-weight" "2") $hook)) | nindent 2 }}
spec:
  {{- include "mysql-group.retries" . | nindent 2 }}
  {{- include "mysql-group.hookLifetime" . | nindent 2 }}
  template: {{- include "mysql-group.jobPod" $job | nindent 4 }}
{{- end }}
