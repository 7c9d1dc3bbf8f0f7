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

{{/*
The size of the buffer pool: half of the container's memory, but leaving 768 MiB for the rest of mysqld, in InnoDB's chunks of 128 MiB.
Empty if that is no more than MySQL's default, or if a setting decides. Takes a dict of `resources` and a list of `settings`.

It is an argument and not in my.cnf, because a restarted container reads the new file while it still has its old limit.
*/}}
{{- define "mysql-group.bufferPoolSize" -}}
{{- $memory := ((.resources).limits).memory | default ((.resources).requests).memory | default "0" -}}
{{- $chunks := div (include "mysql-group.bytes" (include "mysql-group.scalar" $memory)) 134217728 -}}
{{- $chunks = min (div $chunks 2) (sub $chunks 6) -}}
{{- range $settings := .settings -}}
{{- range $name, $_ := $settings -}}
{{- if regexMatch "^(loose.)?innodb.(buffer.pool.size|dedicated.server)$" $name }}{{ $chunks = 0 }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if gt (int $chunks) 1 }}{{ mul $chunks 128 }}M{{ end -}}
{{- end -}}

{{/* The container of the Prometheus exporter for MySQL. */}}
{{- define "mysql-group.exporter" -}}
{{- if not (.Values.exporter.image).repository -}}
{{- fail "exporter: its default values are missing, because --reuse-values keeps those of an older chart. Use --reset-then-reuse-values" -}}
{{- end -}}
- name: exporter
  image: {{ include "mysql-group.image" (dict "image" .Values.exporter.image) | quote }}
  imagePullPolicy: {{ .Values.exporter.image.pullPolicy | quote }}
  args: {{- concat (list "--mysqld.address=127.0.0.1:3306" "--mysqld.username=bloodraven_exporter") (.Values.exporter.extraArgs | default list) | toYaml | nindent 4 }}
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
