{{- /*
Passwords are generated once. `helm template` cannot look them up and generates new ones on every render, so
use an existing Secret with it.
*/ -}}
{{- $isolation := include "mysql-group.isolation" . | fromYaml }}
{{- if not (.Values.accounts | default dict).existingSecret }}
{{- $name := include "mysql-group.accountsSecret" . }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" .Release.Namespace $name) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels: {{- include "mysql-group.labels" . | nindent 4 }}
  annotations:
    bloodraven.shipstream.io/isolation: {{ pick $isolation "accounts" "certificates" | toJson | quote }}
  {{- if not .Values.mysql.storage.deleteWithRelease }}
    # The retained data still uses these passwords.
    helm.sh/resource-policy: keep
  {{- end }}
data:
  {{- range $key := list "root-password" "fence-password" "app-password" "proxy-password" "verify-password" "exporter-password" }}
  {{ $key }}: {{ get $data $key | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
{{- if and $isolation.accounts (not .Values.controllers.mysqlSecret) }}
{{- $name := include "mysql-group.mysqlSecret" . }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- if not (or $data $isolation.isNew (.Values.accounts).resetPasswords) }}
{{- /* Existing servers keep their passwords, so only those can work. */}}
{{- if not $isolation.hadAccounts }}
{{- $data = dig "data" (dict) (lookup "v1" "Secret" .Release.Namespace (printf "%s-mysql" (include "mysql-group.controllers" .))) }}
{{- end }}
{{- if not $data }}
{{- fail (printf "Secret %s is missing, and the servers' current passwords are unknown. Put them in a Secret and set controllers.mysqlSecret, or set accounts.resetPasswords=true and restart the servers" $name) }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "mysql-group.labels" . | nindent 4 }}
    bloodraven.shipstream.io/credentials-for: {{ include "mysql-group.group" . | quote }}
  {{- if not .Values.mysql.storage.deleteWithRelease }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
data:
  username: {{ .Values.controllers.mysqlUser | b64enc | quote }}
  replication-username: {{ .Values.controllers.replicationUser | b64enc | quote }}
  {{- range $key := list "password" "replication-password" }}
  {{ $key }}: {{ get $data $key | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
