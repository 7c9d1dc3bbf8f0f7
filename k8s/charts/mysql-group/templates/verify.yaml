{{- if (.Values.verify).schedule }}
{{- $password := dict "name" (include "mysql-group.accountsSecret" .) "items" (list (dict "key" "verify-password" "path" "password")) }}
{{- $ca := dict "name" (printf "%s-%s-mysql" (include "mysql-group.fullname" .) (first .Values.sites).name) "items" (list (dict "key" "ca.crt" "path" "ca.crt")) }}
{{- $args := list "--user=bloodraven_verify" "--password-file=/etc/bloodraven/password" "--ssl-mode=verify-identity" "--ssl-ca=/etc/bloodraven/ca.crt" }}
{{- /* With addresses, the plugin does not try to forward ports to a site that is down. */}}
{{- range .Values.sites }}
{{- $args = append $args (printf "--address=%s=%s-%s.%s.svc:3306" .name (include "mysql-group.fullname" $) .name $.Release.Namespace) }}
{{- end }}
{{- $job := dict "root" . "verb" "verify" "args" $args "files" (list (dict "secret" $password) (dict "secret" $ca)) }}
{{- include "mysql-group.jobAccess" $job }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    resourceNames: [{{ include "mysql-group.group" . | quote }}]
    verbs: [get, patch]
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
spec:
  schedule: {{ .Values.verify.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # Repeating the comparison would only find the same difference.
      backoffLimit: 0
      template: {{- include "mysql-group.jobPod" $job | nindent 8 }}
{{- end }}
