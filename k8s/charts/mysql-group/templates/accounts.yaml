{{- /*
Passwords are generated once. `helm template` cannot look them up and generates new ones on every render, so
use an existing Secret with it.
*/ -}}
{{- if not (.Values.accounts | default dict).existingSecret }}
{{- $name := include "mysql-group.accountsSecret" . }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" .Release.Namespace $name) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels: {{- include "mysql-group.labels" . | nindent 4 }}
  {{- if not .Values.mysql.storage.deleteWithRelease }}
  annotations:
    # The retained data still uses these passwords.
    helm.sh/resource-policy: keep
  {{- end }}
data:
  {{- range $key := list "root-password" "fence-password" "app-password" "proxy-password" }}
  {{ $key }}: {{ get $data $key | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
