{{- if include "mysql-group.hasRollouts" . }}
{{- $group := include "mysql-group.group" . }}
{{- /* The controllers' account may change settings, and needs no forwarded port. */}}
{{- $login := dict "user" .Values.controllers.mysqlUser "secret" (include "mysql-group.mysqlSecret" .) "key" "password" }}
{{- $job := include "mysql-group.loginJob" (merge (dict "root" . "verb" "rollout" "args" (list "--if-outdated") "files" (list)) $login) | fromJson }}
{{- $_ := set $job "root" . }}
{{- include "mysql-group.jobAccess" $job }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups, mysqlfailovergroups/status]
    resourceNames: [{{ $group | quote }}]
    verbs: [get, list, watch, patch]
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [list]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  - {apiGroups: [apps], resources: [controllerrevisions], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [events], verbs: [list, create]}
  {{- with (.Values.encryption).keySecret }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ . | quote }}], verbs: [get]}
  {{- end }}
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- range .Values.sites }}
      - "{{ include "mysql-group.fullname" $ }}-{{ .name }}-0"
      - "cache-{{ $group }}-{{ .name }}-0"
      {{- end }}
    verbs: [delete, patch]
---
apiVersion: batch/v1
kind: Job
{{- $hook := dict "helm.sh/hook" "post-upgrade,post-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
metadata: {{- include "mysql-group.hookMetadata" (set $job "hook" $hook) | nindent 2 }}
spec:
  {{- include "mysql-group.hookLifetime" . | nindent 2 }}
  # A rollout continues where it was interrupted. After a failure, it might find no outdated pod and succeed.
  {{- include "mysql-group.retries" . | nindent 2 }}
  template: {{- include "mysql-group.jobPod" $job | nindent 4 }}
{{- end }}
