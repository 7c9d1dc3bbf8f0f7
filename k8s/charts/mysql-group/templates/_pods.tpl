{{/*
A pod's securityContext. Takes a dict of `root` and `id`, the user and group ID, which may be null. No container sets its own
user, because the sidecar can kill mysqld only if both run as the same user.
*/}}
{{- define "mysql-group.podSecurityContext" -}}
runAsNonRoot: true
{{- if and .id (not .root.Values.omitUserIds) }}
runAsUser: {{ int64 .id }}
runAsGroup: {{ int64 .id }}
fsGroup: {{ int64 .id }}
{{- end }}
seccompProfile:
  type: RuntimeDefault
{{- end -}}
