{{- $accounts := .Values.accounts }}
{{- /* An empty list of users locks those of the previous release, so it differs from none. */}}
{{- if or $accounts.databases (kindIs "slice" $accounts.users) }}
{{- $declaration := pick $accounts "databases" "users" "passwordGracePeriod" | toJson }}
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
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ uniq . | toJson }}, verbs: [get, list, watch]}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
data:
  accounts.json: {{ quote $declaration }}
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
{{- $_ := set $job "args" (concat $job.args (list "--passwords-only" "--watch")) }}
{{- $pod := include "mysql-group.jobPod" $job | fromYaml }}
{{- $_ := set $pod.spec "restartPolicy" "Always" }}
{{- $_ := set $pod.metadata "annotations" (dict "checksum/accounts" (sha256sum $declaration)) }}
{{- /* Keeps the Deployment from selecting the hook's pod. */}}
{{- $_ := set $pod.metadata.labels "app.kubernetes.io/component" "passwords" }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
spec:
  replicas: 1
  # Two pods with different Secrets for one account would each rotate its password, and so evict the previous one.
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- toYaml $pod.metadata.labels | nindent 6 }}
  template: {{- toYaml $pod | nindent 4 }}
{{- end }}
{{- end }}
