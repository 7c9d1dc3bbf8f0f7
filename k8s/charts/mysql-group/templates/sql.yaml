{{- if (.Values.sql).existingSecret }}
{{- $fullname := include "mysql-group.fullname" . }}
{{- $password := dict "name" (include "mysql-group.accountsSecret" .) "items" (list (dict "key" "root-password" "path" "password")) }}
{{- $ca := dict "name" (printf "%s-%s-mysql" $fullname (first .Values.sites).name) "items" (list (dict "key" "ca.crt" "path" "ca.crt")) }}
{{- /* root may log in only from the server's own pod. Another account would need a rollout before its first use. */}}
{{- $args := list "--file=/etc/bloodraven-sql" "--port-forward" "--user=root" "--password-file=/etc/bloodraven/password" "--ssl-mode=verify-identity" "--ssl-ca=/etc/bloodraven/ca.crt" }}
{{- $job := dict "root" . "verb" "sql" "args" $args "files" (list (dict "secret" $password) (dict "secret" $ca)) "sqlSecret" .Values.sql.existingSecret }}
{{- include "mysql-group.jobAccess" $job }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    resourceNames: [{{ include "mysql-group.group" . | quote }}]
    verbs: [get]
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - apiGroups: [""]
    resources: [services]
    resourceNames:
      {{- range .Values.sites }}
      - "{{ $fullname }}-{{ .name }}"
      {{- end }}
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      {{- range .Values.sites }}
      - "{{ $fullname }}-{{ .name }}-0"
      {{- end }}
    verbs: [get, create]
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "mysql-group.jobMetadata" $job | nindent 2 }}
  annotations:
    # Argo CD runs this as a PostSync hook.
    helm.sh/hook: post-install,post-upgrade
    # After the rollout, because the SQL may need the new settings or the new MySQL release.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # For a pod that is evicted. The command itself follows a failover.
  backoffLimit: 2
  {{- if semverCompare ">=1.26.0-0" .Capabilities.KubeVersion.Version }}
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {operator: In, values: [1, 2, 6, 64]}
  {{- end }}
  template: {{- include "mysql-group.jobPod" $job | nindent 4 }}
{{- end }}
