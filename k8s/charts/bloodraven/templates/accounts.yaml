{{- /*
Passwords are generated once. `helm template` cannot look them up and generates new ones on every render, so
use an existing Secret with it.
*/ -}}
{{- if not .Values.mysql.existingSecret }}
{{- $name := include "bloodraven.mysqlSecret" . }}
{{- $found := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := dig "data" (dict) $found }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels: {{- include "bloodraven.labels" . | nindent 4 }}
  annotations:
    # The servers still use these passwords after the release is uninstalled.
    helm.sh/resource-policy: keep
    bloodraven.shipstream.io/require-group-mark: {{ include "bloodraven.requiresMark" . | quote }}
data:
  {{- range $key := list "password" "replication-password" }}
  {{ $key }}: {{ get $data $key | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
