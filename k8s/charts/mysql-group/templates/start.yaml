{{- /* The files that all sites use. */ -}}
{{- define "mysql-group.sharedFiles" }}
  start.sh: |-
    {{- include "mysql-group.file" (dict "root" . "path" "files/start.sh") | nindent 4 }}
  guard.sql: |-
    {{- include "mysql-group.file" (dict "root" . "path" "files/guard.sql") | nindent 4 }}
  rewind.sh: |-
    {{- include "mysql-group.file" (dict "root" . "path" "files/rewind.sh") | nindent 4 }}
  settings.sh: |-
    {{- include "mysql-group.file" (dict "root" . "path" "files/settings.sh") | nindent 4 }}
{{- end }}
{{- /* mysqld's option file. Takes a dict of `root` and `site`. */ -}}
{{- define "mysql-group.optionFile" -}}
{{- $mysql := .root.Values.mysql -}}
[mysqld]
datadir = /var/lib/mysql
socket = /run/mysqld/mysqld.sock
pid_file = /run/mysqld/mysqld.pid
secure_file_priv = NULL
mysqlx = OFF
# Reverse DNS lookups of pod addresses are not reliable.
skip_name_resolve = ON
host_cache_size = 0
ssl_ca = /etc/bloodraven/mysql-ca/ca.crt
ssl_cert = /etc/mysql-certificate/tls.crt
ssl_key = /etc/mysql-certificate/tls.key
{{- if .root.Values.application.requireTls }}
require_secure_transport = ON
{{- end }}
# Every server starts read-only. Only a controller makes it writable.
super_read_only = ON
event_scheduler = ON
gtid_mode = ON
enforce_gtid_consistency = ON
log_bin = binlog
log_replica_updates = ON
# A site keeps its server_id when its volume is replaced or restored, and must not skip the transactions that it once
# committed. GTIDs prevent replication loops.
replicate_same_server_id = ON
relay_log_recovery = ON
replica_preserve_commit_order = ON
replica_net_timeout = 10
# A replica that connects makes its source read the current file from the start, and commits wait for that after a failover.
max_binlog_size = 64M
sync_binlog = 1
innodb_flush_log_at_trx_commit = 1
plugin_load_add = semisync_source.so;semisync_replica.so;mysql_clone.so
slow_query_log = ON
slow_query_log_file = /run/slow-log/slow.log
long_query_time = 1
{{- range $name, $value := $mysql.settings }}
{{ $name }} = {{ include "mysql-group.scalar" $value }}
{{- end }}
{{- include "mysql-group.sizes" (dict "resources" (.site.resources | default $mysql.resources) "storage" $mysql.storage "settings" (list $mysql.settings .site.settings)) }}
{{- range $name, $value := .site.settings }}
{{ $name }} = "{{ include "mysql-group.scalar" $value | replace "\\" "\\\\" | replace "\"" "\\\"" | replace "\n" "\\n" }}"
{{- end }}
{{- end }}
{{- /* One site's files. Takes a dict of `root` and `site`. */ -}}
{{- define "mysql-group.siteFiles" }}
  {{ .site.name }}.toml: |
    [kubernetes]
    namespace = {{ .root.Release.Namespace | toJson }}

    [mysql]
    user = "fence"
    password-file = "/etc/mysql-accounts/fence-password"

    [sidecar]
    group = {{ include "mysql-group.group" .root | toJson }}
    site = {{ .site.name | toJson }}
    socket = "/run/mysqld/mysqld.sock"
    pid-file = "/run/mysqld/mysqld.pid"
    certificate = "/etc/bloodraven/sidecar/tls.crt"
    key = "/etc/bloodraven/sidecar/tls.key"
    authority = "/etc/bloodraven/sidecar/ca.crt"
    state-dir = "/var/lib/bloodraven"
{{- end }}
{{- /* A pod of release 0.3.0 or earlier reads the ConfigMap mysql-<group> at each start, and an upgrade deletes it. */ -}}
{{- $fullname := include "mysql-group.fullname" . -}}
{{- range .Values.sites -}}
{{- $pod := printf "%s-%s-0" $fullname .name -}}
{{- range dig "spec" "volumes" (list) (lookup "v1" "Pod" $.Release.Namespace $pod) -}}
{{- if and (eq .name "start") (eq ((.configMap).name | toString) $fullname) -}}
{{- fail (printf "the pod %s is of release 0.3.0 or earlier, and could not restart after this upgrade; nothing was changed. First upgrade to 0.4.0, and run: kubectl bloodraven rollout %s" $pod (include "mysql-group.group" $)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
# A pod copies these files once, so an upgrade does not change what its containers restart with.
apiVersion: v1
kind: ConfigMap
metadata:
  name: "servers-{{ include "mysql-group.group" . }}"
  labels: {{- include "mysql-group.labels" . | nindent 4 }}
data:
  {{- include "mysql-group.sharedFiles" . }}
  {{- range .Values.sites }}
  {{- include "mysql-group.siteFiles" (dict "root" $ "site" .) }}
  {{- end }}
