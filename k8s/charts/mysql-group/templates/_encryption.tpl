{{/* Rejects values with which an encrypted server would not start. Takes a dict of `root` and `found`, the installed group. */}}
{{- define "mysql-group.checkEncryption" -}}
{{- $values := .root.Values -}}
{{- $name := ($values.encryption).keySecret -}}
{{- range $values.sites -}}
{{- $site := .name -}}
{{- with $needed := dig "status" "encryption" $site nil $.found -}}
{{- if not $name -}}
{{- fail (printf "encryption.keySecret: %q is encrypted and would not start without it, so nothing was changed" $site) -}}
{{- end -}}
{{- $entries := dig "data" (dict) (lookup "v1" "Secret" $.root.Release.Namespace $name) -}}
{{- if not (hasKey $entries (printf "key-%d" (int64 $needed.key))) -}}
{{- fail (printf "encryption.keySecret: Secret %s lacks key-%d, which %q needs, so nothing was changed; put that key back" $name (int64 $needed.key) $site) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $name -}}
{{- if not (or (dig "writeLease" "enabled" true $values.spec) (dig "binaryLogs" "autoPurge" true $values.spec)) -}}
{{- fail "encryption.keySecret needs spec.writeLease.enabled or spec.binaryLogs.autoPurge, or no sidecar is asked which key it needs" -}}
{{- end -}}
{{- $own := list "basedir" "plugin_dir" "early_plugin_load" "default_table_encryption" "innodb_redo_log_encrypt" "innodb_undo_log_encrypt" "binlog_encryption" "binlog_rotate_encryption_master_key_at_startup" -}}
{{- range prepend $values.sites $values.mysql -}}
{{- range $setting, $value := .settings -}}
{{- $variable := regexReplaceAll "^loose_" (replace "-" "_" $setting) "" -}}
{{- if has $variable $own -}}
{{- fail (printf "encryption.keySecret replaces the setting %s; remove that setting" $setting) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the group has been encrypted from its start. */}}
{{- define "mysql-group.wasInstalledEncrypted" -}}
{{- if (.Values.encryption).keySecret -}}
{{- with lookup "shipstream.io/v1alpha1" "MysqlFailoverGroup" .Release.Namespace (include "mysql-group.group" .) -}}
{{- dig "metadata" "annotations" "bloodraven.shipstream.io/installed-encrypted" "" . -}}
{{- else -}}
true
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The init container that checks the Secret and copies it into memory. `rollout` reads the key's name from its termination message. */}}
{{- define "mysql-group.keyringContainer" -}}
- name: bloodraven-keyring
  image: {{ include "mysql-group.image" (dict "image" .Values.sidecar.image "tag" .Chart.AppVersion) | quote }}
  imagePullPolicy: {{ .Values.sidecar.image.pullPolicy | quote }}
  command: [/usr/bin/bloodraven-sidecar, keyring, stage, /var/lib/mysql, /run/keyring]
  args:
    - --secret-dir=/etc/mysql-keys
    - --copy-to=/etc/mysql-start/bloodraven-sidecar
    - --report-to=/dev/termination-log
  terminationMessagePolicy: FallbackToLogsOnError
  resources: {{- toYaml .Values.sidecar.resources | nindent 4 }}
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities:
      drop: [ALL]
  volumeMounts:
    - {name: data, mountPath: /var/lib/mysql, subPath: mysql}
    - {name: run, mountPath: /run/keyring, subPath: keyring}
    - {name: start, mountPath: /etc/mysql-start}
    - {name: bloodraven-keys, mountPath: /etc/mysql-keys, readOnly: true}
{{- end -}}
