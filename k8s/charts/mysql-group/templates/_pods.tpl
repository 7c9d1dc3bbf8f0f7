{{/*
A pod's securityContext. Takes a dict of `root` and `id`, the user and group ID, which may be null. The sidecar and mysqld
both use it, because the sidecar can kill mysqld only if they run as the same user.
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

{{/*
The scheduling fields of a pod. Takes a dict of `root`, `site`, `own` (the values of the servers, caches or proxies),
`peers` (the labels of the pods to keep apart) and `defaults` (whether to add the chart's spreading and toleration).

Zone spreading is only a preference. A requirement would exclude nodes without a zone label, and would leave a pod
pending if its volume is in the same zone as a peer.
*/}}
{{- define "mysql-group.scheduling" -}}
{{- $peers := dict "matchLabels" .peers -}}
{{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers -}}
{{- $affinity := dict -}}
{{- if .defaults -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $host))) -}}
{{- end -}}
{{- range list .own .site -}}
{{- range $kind, $rules := .affinity }}{{ $_ := set $affinity $kind $rules }}{{ end -}}
{{- end -}}
{{- $zone := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" -}}
{{- $constraints := list -}}
{{- range .own.topologySpreadConstraints | default (ternary (list $zone) (list) .defaults) -}}
{{- $constraints = append $constraints (merge (dict "labelSelector" (.labelSelector | default $peers)) (omit . "labelSelector")) -}}
{{- end -}}
{{- $nodes := merge (dict) (.site.nodeSelector | default dict) (.own.nodeSelector | default dict) -}}
{{- $tolerations := concat (.site.tolerations | default list) (.own.tolerations | default list) -}}
{{- if .defaults -}}
{{- /* Present even without a taintNodeSelector, so that adding one later needs no restart. First, because Kubernetes uses the first match. */ -}}
{{- $taint := printf "shipstream.io/db-readonly-%s" (include "mysql-group.group" .root) -}}
{{- $tolerations = prepend $tolerations (dict "key" $taint "operator" "Exists" "effect" "NoExecute") -}}
{{- end -}}
{{- $fields := dict -}}
{{- range $name, $value := dict "affinity" $affinity "topologySpreadConstraints" $constraints "nodeSelector" $nodes "tolerations" $tolerations -}}
{{- if $value }}{{ $_ := set $fields $name $value }}{{ end -}}
{{- end -}}
{{- with $fields }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* The mounts that mysqld and its initialization share. */}}
{{- define "mysql-group.serverMounts" -}}
- {name: data, mountPath: /var/lib/mysql, subPath: mysql}
- {name: run, mountPath: /run/mysqld, subPath: mysqld}
- {name: run, mountPath: /run/start, subPath: start}
- {name: slow-log, mountPath: /run/slow-log}
- {name: temporary, mountPath: /tmp}
- {name: accounts, mountPath: /etc/mysql-accounts, readOnly: true}
- {name: controllers, mountPath: /etc/mysql-controllers, readOnly: true}
- {name: mysql-certificate, mountPath: /etc/mysql-certificate, readOnly: true}
- {name: mysql-ca, mountPath: /etc/bloodraven/mysql-ca, readOnly: true}
{{- with .Values.mysql.extraVolumeMounts }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end -}}

{{/*
The lines of the option file that follow the container's memory. Takes a dict of `resources`, `storage` and a list of
`settings`. A line is left out if it would not exceed MySQL's default, or if a setting decides.
*/}}
{{- define "mysql-group.sizes" -}}
{{- $memory := ((.resources).limits).memory | default ((.resources).requests).memory | default "0" -}}
{{- $memory = div (include "mysql-group.bytes" (include "mysql-group.scalar" $memory)) 1048576 -}}
{{- $volume := div (include "mysql-group.bytes" .storage.size) 1048576 -}}
{{- /* Half of the memory, but leaving 768 MiB for the rest of mysqld, in InnoDB's chunks of 128 MiB. */ -}}
{{- $pool := mul (div (min (div $memory 2) (sub $memory 768)) 128) 128 -}}
{{- /* A clone needs room for two redo logs, and crash recovery reads one. */ -}}
{{- $redo := min (div $memory 4) (div $volume 20) 4096 -}}
{{- /* A quarter of the memory at 1 MiB for each session, up to the proxy's default limit. */ -}}
{{- $connections := min (div $memory 4) 10000 -}}
{{- $dedicated := false -}}
{{- range $settings := .settings -}}
{{- range $name, $value := $settings -}}
{{- $name = regexReplaceAll "^loose_" (replace "-" "_" $name) "" -}}
{{- if eq $name "innodb_dedicated_server" }}{{ $dedicated = not (has (toString $value | lower) (list "off" "false" "0")) }}{{ end -}}
{{- if eq $name "innodb_buffer_pool_size" }}{{ $pool = 0 }}{{ end -}}
{{- if has $name (list "innodb_redo_log_capacity" "innodb_log_file_size" "innodb_log_files_in_group") }}{{ $redo = 0 }}{{ end -}}
{{- if eq $name "max_connections" }}{{ $connections = 0 }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if $dedicated }}{{ $pool = 0 }}{{ $redo = 0 }}{{ end -}}
{{- if gt (int $pool) 128 }}
innodb_buffer_pool_size = {{ $pool }}M
{{- end }}
{{- if gt (int $redo) 100 }}
{{- /* Releases before 8.0.30 lack this variable, and ignore it because of the prefix. */}}
loose_innodb_redo_log_capacity = {{ $redo }}M
{{- end }}
{{- if gt (int $connections) 151 }}
max_connections = {{ $connections }}
{{- end }}
{{- end -}}

{{/* The container of the Prometheus exporter for MySQL. */}}
{{- define "mysql-group.exporter" -}}
{{- if not (.Values.exporter.image).repository -}}
{{- fail "exporter: its default values are missing, because --reuse-values keeps those of an older chart. Use --reset-then-reuse-values" -}}
{{- end -}}
- name: exporter
  image: {{ include "mysql-group.image" (dict "image" .Values.exporter.image) | quote }}
  imagePullPolicy: {{ .Values.exporter.image.pullPolicy | quote }}
  {{- /* The connection stays in the pod, and the certificate is not for its address. */}}
  {{- $tls := ternary (list) (list "--tls.insecure-skip-verify") (not .Values.application.requireTls) }}
  args: {{- concat (list "--mysqld.address=127.0.0.1:3306" "--mysqld.username=bloodraven_exporter") $tls (.Values.exporter.extraArgs | default list) | toYaml | nindent 4 }}
  env:
    - name: MYSQLD_EXPORTER_PASSWORD
      valueFrom:
        secretKeyRef: {name: {{ include "mysql-group.accountsSecret" . | quote }}, key: exporter-password}
  ports:
    - {name: exporter, containerPort: 9104}
  resources: {{- toYaml .Values.exporter.resources | nindent 4 }}
  securityContext:
    {{- if and .Values.mysql.uid (not .Values.omitUserIds) }}
    # The pod shares its processes, so mysqld's user could read the other containers' Secrets.
    runAsUser: 65534
    {{- end }}
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities:
      drop: [ALL]
{{- end -}}
