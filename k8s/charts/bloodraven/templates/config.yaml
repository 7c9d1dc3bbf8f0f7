{{- include "bloodraven.check" . -}}
{{- $ := . -}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (include "bloodraven.fullname" .) -}}
{{- $protected := include "bloodraven.protectedValues" . -}}
{{- include "shared.checkRemovals" (dict "root" . "protected" $protected "inUse" (dig "metadata" "annotations" "bloodraven.shipstream.io/values-in-use" "" $installed | splitList ",")) -}}
{{- $busCa := include "bloodraven.busCaSecret" . -}}
{{- $requiresMark := include "bloodraven.requiresMark" . -}}
# Values are quoted as JSON, because a JSON string is also a valid TOML string.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "bloodraven.fullname" . | quote }}
  labels: {{- include "bloodraven.labels" . | nindent 4 }}
  annotations:
    bloodraven.shipstream.io/values-in-use: {{ include "shared.valuesInUse" (dict "root" . "protected" $protected) | quote }}
data:
{{- range $name, $uses := include "bloodraven.programs" . | fromYaml }}
  {{ $name }}.toml: |
    [bus]
    {{- if $.Values.nats.enabled }}
    {{- $nats := include "bloodraven.natsName" $ }}
    urls = [{{ range $number := until (include "bloodraven.natsCount" $ | int) }}{{ if $number }}, {{ end }}{{ printf "nats://%s-%d.%s.%s.svc:4222" (include "bloodraven.natsStatefulSet" $) $number $nats $.Release.Namespace | toJson }}{{ end }}]
    {{- else }}
    urls = {{ $.Values.bus.urls | toJson }}
    {{- end }}
    {{- if $busCa }}
    ca-file = "/etc/bloodraven/bus-ca/ca.crt"
    {{- end }}
    {{- if include "bloodraven.busSecret" $ }}
    user = {{ include "bloodraven.sharedBusUser" $ | default (printf "bloodraven-%s" $name) | toJson }}
    password-file = "/etc/bloodraven/bus/password"
    {{- end }}
    {{- if not $.Values.allNamespaces }}

    [kubernetes]
    namespace = {{ include "bloodraven.groupsNamespace" $ | toJson }}
    {{- end }}
    {{- $policy := $.Values.policy | default dict }}
    {{- if compact (values $policy) }}

    [policy]
    {{- range $key, $entries := $policy }}
    {{ kebabcase $key }} = {{ toJson ($entries | default list) }}
    {{- end }}
    {{- end }}

    [mysql]
    allowed-hosts = {{ include "bloodraven.allowedHosts" $ }}
    {{- if $uses.mysql }}
    {{- if $requiresMark }}
    require-group-mark = true
    {{- end }}
    user = {{ $.Values.mysql.user | toJson }}
    password-file = "/etc/bloodraven/mysql/password"
    {{- if $uses.replication }}
    replication-user = {{ $.Values.mysql.replicationUser | toJson }}
    replication-password-file = "/etc/bloodraven/mysql/replication-password"
    {{- end }}

    [mysql.tls]
    mode = {{ $.Values.mysql.tls.mode | toJson }}
    {{- if hasPrefix "verify-" $.Values.mysql.tls.mode }}
    ca-file = "/etc/bloodraven/mysql-ca/ca.crt"
    {{- end }}
    {{- if $.Values.mysql.tls.clientSecret }}
    cert-file = "/etc/bloodraven/mysql-client/tls.crt"
    key-file = "/etc/bloodraven/mysql-client/tls.key"
    {{- end }}
    {{- with include "bloodraven.replicationTls" (dict "root" $ "name" $name) }}

    [mysql.replication-tls]
    {{- trim . | nindent 4 }}
    {{- end }}
    {{- end }}
    {{- if $uses.sidecars }}

    [sidecars]
    certificate = "/etc/bloodraven/sidecars/tls.crt"
    key = "/etc/bloodraven/sidecars/tls.key"
    authority = "/etc/bloodraven/sidecars/ca.crt"
    {{- end }}
{{- end }}
