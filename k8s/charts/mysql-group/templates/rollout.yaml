{{- if (.Values.rollout).afterUpgrade }}
{{- $group := include "mysql-group.group" . }}
{{- $job := dict "root" . "verb" "rollout" "args" (list) }}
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
    verbs: [delete]
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # A rollout continues where it was interrupted.
  backoffLimit: 2
  template: {{- include "mysql-group.jobPod" $job | nindent 4 }}
{{- end }}
