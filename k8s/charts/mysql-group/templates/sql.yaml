{{- if (.Values.sql).existingSecret }}
{{- $job := include "mysql-group.rootJob" (dict "root" . "verb" "sql" "args" (list "--file=/etc/bloodraven-sql") "files" (list)) | fromJson }}
{{- $_ := set (set $job "root" .) "sqlSecret" .Values.sql.existingSecret }}
{{- include "mysql-group.jobAccess" $job }}
---
{{ include "mysql-group.rootJobRole" $job }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
  annotations:
    # Argo CD runs this as a PostSync hook.
    helm.sh/hook: post-install,post-upgrade
    # After the rollout and the accounts, because the SQL may need the new settings, the new MySQL release or a new database.
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{ include "mysql-group.rootJobSpec" $job }}
{{- end }}
