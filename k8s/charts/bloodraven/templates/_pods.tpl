{{/* A pod's securityContext. Takes a dict of `root` and `id`, the user and group ID. */}}
{{- define "bloodraven.podSecurityContext" -}}
runAsNonRoot: true
{{- if not .root.Values.omitUserIds }}
runAsUser: {{ .id }}
runAsGroup: {{ .id }}
fsGroup: {{ .id }}
{{- end }}
seccompProfile:
  type: RuntimeDefault
{{- end -}}
