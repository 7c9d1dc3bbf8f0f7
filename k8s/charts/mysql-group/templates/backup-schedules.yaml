{{- /* These Jobs only request an operation and wait for its result, so they get neither the key nor any password. */ -}}
{{- $own := .Values.backup | default dict }}
{{- if and $own.enabled (or $own.schedule $own.verificationSchedule) }}
{{- $group := include "mysql-group.group" . }}
{{- $job := dict "root" . "verb" "backup" }}
{{- include "mysql-group.jobAccess" $job }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    resourceNames: [{{ $group | quote }}]
    verbs: [get, patch]
{{- range $kind, $schedule := dict "backup" $own.schedule "verification" $own.verificationSchedule }}
{{- if $schedule }}
{{- $name := printf "request-%s-%s" $kind $group }}
{{- /* The limit for the name of a CronJob. */}}
{{- if gt (len $name) 52 }}{{ $name = printf "%.45s-%.6s" $name (sha256sum $name) }}{{ end }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- set (include "mysql-group.jobMetadata" $job | fromYaml) "name" $name | toYaml | nindent 2 }}
spec:
  schedule: {{ $schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # An interrupted operation continues without this Job, and the archiver repeats a failed backup.
      backoffLimit: 0
      template: {{- include "mysql-group.jobPod" (set $job "args" (ternary (list) (list "--verify") (eq $kind "backup"))) | nindent 8 }}
{{- end }}
{{- end }}
{{- end }}
