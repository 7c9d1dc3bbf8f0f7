{{- $accounts := .Values.accounts }}
{{- /* An empty list of users locks those of the previous release, so it differs from none. */}}
{{- if or $accounts.databases (kindIs "slice" $accounts.users) }}
{{- $secrets := list }}
{{- range $accounts.users }}
{{- if has .name (list $.Values.controllers.mysqlUser $.Values.controllers.replicationUser) }}
{{- fail (printf "accounts.users: %q is an account of the controllers; choose another name" .name) }}
{{- end }}
{{- $secrets = append $secrets .passwordSecret }}
{{- end }}
{{- $file := dict "configMap" (dict "name" (include "mysql-group.jobName" (dict "root" . "verb" "accounts"))) }}
{{- $job := include "mysql-group.rootJob" (dict "root" . "verb" "accounts" "args" (list "--file=/etc/bloodraven/accounts.json") "files" (list $file)) | fromJson }}
{{- $_ := set $job "root" . }}
{{- include "mysql-group.jobAccess" $job }}
---
{{ include "mysql-group.rootJobRole" $job }}
  {{- /* A rule without names would cover every Secret. */}}
  {{- with $secrets }}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ uniq . | toJson }}, verbs: [get]}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
data:
  accounts.json: {{ pick $accounts "databases" "users" "passwordGracePeriod" | toJson | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    # After the rollout, because a privilege may need the new MySQL release.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{ include "mysql-group.rootJobSpec" $job }}
{{- if $secrets }}
{{- $_ := set $job "args" (append $job.args "--passwords-only") }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      # The next run follows within a minute, and a pod that cannot start must not hold it back.
      backoffLimit: 0
      activeDeadlineSeconds: 300
      template: {{- include "mysql-group.jobPod" $job | nindent 8 }}
{{- end }}
{{- end }}
