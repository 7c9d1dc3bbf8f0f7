{{/* The release's name, with the chart's in it. */}}
{{- define "bloodraven.fullname" -}}
{{- if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "bloodraven.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "bloodraven.labels" -}}
{{ include "bloodraven.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | quote }}
{{- end -}}

{{- define "bloodraven.groupsNamespace" -}}
{{- .Values.groupsNamespace | default .Release.Namespace -}}
{{- end -}}

{{/* Where a group's spec may lead the programs, as a list of TOML. */}}
{{- define "bloodraven.allowedHosts" -}}
{{- $below := .Values.allNamespaces | ternary "" (printf "%s." (include "bloodraven.groupsNamespace" .)) -}}
{{- $own := .Values.mysql.allowedHosts | default (list (printf "*.%ssvc" $below) (printf "*.%ssvc.cluster.local" $below)) -}}
{{- /* A release whose values are reused may be older than some of them. */ -}}
{{- concat $own (.Values.mysql.moreAllowedHosts | default list) | uniq | toJson -}}
{{- end -}}

{{/* An image by digest, else by tag: a dict of `image` and `tag`, its default. */}}
{{- define "bloodraven.image" -}}
{{- if .image.digest -}}
{{- printf "%s@%s" .image.repository .image.digest -}}
{{- else -}}
{{- printf "%s:%s" .image.repository (.image.tag | default .tag) -}}
{{- end -}}
{{- end -}}

{{/* A text, a number or a boolean as programs read it. Helm has every number of a values file as a float, and would print 1e+06. */}}
{{- define "bloodraven.scalar" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) -}}
{{- printf "%.0f" . -}}
{{- else -}}
{{- . -}}
{{- end -}}
{{- end -}}

{{/* What each program uses beside the API server and the bus. */}}
{{- define "bloodraven.programs" -}}
admission: {}
status-writer: {}
fencer: {mysql: true, replication: true}
lag-watcher: {mysql: true, replication: true}
promoter: {mysql: true, replication: true}
dragonfly-promoter: {mysql: true}
topology-manager: {mysql: true, replication: true, sidecars: true}
publisher: {}
{{- end -}}

{{/*
How followers check a source that they are pointed at: a dict of `root` and the program's `name`. Without a word of it they check as the programs
do, by the authority's path that the programs have; the servers of the chart mysql-group have that file too. The chart cannot know where other servers
have theirs.
*/}}
{{- define "bloodraven.replicationTls" -}}
{{- $tls := .root.Values.mysql.replicationTls | default dict -}}
{{- $mode := $tls.mode -}}
{{- $isSet := false -}}
{{- range $key, $_ := merge (dict) ((index .root.Values.programs .name | default dict).settings | default dict) .root.Values.settings -}}
{{- if hasPrefix "mysql.replication-tls." $key }}{{ $isSet = true }}{{ end -}}
{{- end -}}
{{- if and .root.Values.mysql.tls.caSecret (hasPrefix "verify-" .root.Values.mysql.tls.mode) (not $mode) (not $tls.caFile) (not $isSet) -}}
{{- $mode = "required" -}}
{{- end -}}
{{- range $key, $value := dict "mode" $mode "ca-file" $tls.caFile "cert-file" $tls.certFile "key-file" $tls.keyFile -}}
{{- with $value }}{{ $key }} = {{ . | toJson }}
{{ end -}}
{{- end -}}
{{- end -}}

{{- define "bloodraven.mysqlSecret" -}}
{{- .Values.mysql.existingSecret | default (printf "%s-mysql" (include "bloodraven.fullname" .)) -}}
{{- end -}}

{{- define "bloodraven.controllersSecret" -}}
{{- .Values.certificates.existingSecret | default (printf "%s-controllers" (include "bloodraven.fullname" .)) -}}
{{- end -}}

{{- define "bloodraven.natsName" -}}
{{- include "bloodraven.fullname" . }}-nats
{{- end -}}

{{/* The Secret with the bus's password; empty when the bus asks for none. */}}
{{- define "bloodraven.busSecret" -}}
{{- if .Values.nats.enabled -}}
{{- .Values.nats.existingSecret | default (include "bloodraven.natsName" .) -}}
{{- else -}}
{{- .Values.bus.existingSecret -}}
{{- end -}}
{{- end -}}

{{/* The login of all programs at the bus; empty when each has its own there, by its name, or needs none. */}}
{{- define "bloodraven.sharedBusUser" -}}
{{- if not .Values.nats.enabled }}{{ .Values.bus.user }}{{ end -}}
{{- end -}}

{{/* A size of storage in bytes. Kubernetes writes 1024Mi as 1Gi. */}}
{{- define "bloodraven.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- round (mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .))) 0 | printf "%.0f" -}}
{{- end -}}

{{/* Refuses other volumes than the NATS servers have, which Kubernetes would refuse halfway. */}}
{{- define "bloodraven.checkStorage" -}}
{{- $name := include "bloodraven.natsName" . -}}
{{- $storage := .Values.nats.storage -}}
{{- $spec := dig "spec" (dict) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- $isOther := and $spec (ne $storage.enabled (not (empty $spec.volumeClaimTemplates))) -}}
{{- range $spec.volumeClaimTemplates -}}
{{- $size := dig "spec" "resources" "requests" "storage" "" . -}}
{{- $class := dig "spec" "storageClassName" "" . -}}
{{- if or (ne (include "bloodraven.bytes" $size) (include "bloodraven.bytes" $storage.size)) (ne $class $storage.className) }}{{ $isOther = true }}{{ end -}}
{{- end -}}
{{- if $isOther -}}
{{- fail (printf "nats.storage: Kubernetes does not change the volumes of StatefulSet %s. Delete it first, and the upgrade makes it anew: kubectl -n %s delete statefulset %s" $name .Release.Namespace $name) -}}
{{- end -}}
{{- end -}}

{{/* Refuses what cannot work, with what to do about it. */}}
{{- define "bloodraven.check" -}}
{{- if and (not .Values.nats.enabled) (not .Values.bus.urls) -}}
{{- fail "no message bus: set nats.enabled=true, or name your servers in bus.urls" -}}
{{- end -}}
{{- if and .Values.nats.enabled .Values.bus.urls -}}
{{- fail "two message buses: bus.urls is for nats.enabled=false" -}}
{{- end -}}
{{- if and .Values.bus.user (not .Values.bus.existingSecret) -}}
{{- fail "bus.user needs its password: name a Secret with the key `password` in bus.existingSecret" -}}
{{- end -}}
{{- $tls := .Values.mysql.tls -}}
{{- if and $tls.clientSecret (eq $tls.mode "disabled") -}}
{{- fail "mysql.tls.clientSecret: certificates are shown on encrypted connections alone; set mysql.tls.mode=required or more" -}}
{{- end -}}
{{- $replicas := .Values.mysql.replicationTls | default dict -}}
{{- $mode := $replicas.mode | default $tls.mode -}}
{{- if and $replicas.caFile (not (hasPrefix "verify-" $mode)) -}}
{{- fail "mysql.replicationTls.caFile is given, but nothing is checked by it: set mysql.replicationTls.mode=verify-identity" -}}
{{- end -}}
{{- if and (hasPrefix "verify-" ($replicas.mode | default "")) (not $replicas.caFile) (or $tls.caSecret (not (hasPrefix "verify-" $tls.mode))) -}}
{{- fail (printf "mysql.replicationTls.mode=%s needs mysql.replicationTls.caFile, the authority's path on the hosts of the MySQL servers" $replicas.mode) -}}
{{- end -}}
{{- if ne (empty $replicas.certFile) (empty $replicas.keyFile) -}}
{{- fail "mysql.replicationTls: certFile and keyFile go together" -}}
{{- end -}}
{{- if and .Values.allNamespaces .Values.groupsNamespace -}}
{{- fail "allNamespaces looks after every namespace: leave groupsNamespace empty" -}}
{{- end -}}
{{- $settings := dict "settings" .Values.settings -}}
{{- range $name, $own := .Values.programs }}{{ $_ := set $settings (printf "programs.%s.settings" $name) (($own | default dict).settings | default dict) }}{{ end -}}
{{- range $place, $keys := $settings -}}
{{- range $key, $_ := $keys -}}
{{- if hasSuffix "password" $key -}}
{{- fail (printf "%s.%s: every user who may see pods would read it there. Name a Secret in mysql.existingSecret or bus.existingSecret" $place $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $known := include "bloodraven.programs" . | fromYaml -}}
{{- range $name, $_ := .Values.programs -}}
{{- if not (hasKey $known $name) -}}
{{- fail (printf "programs.%s: there is no such program; there are: %s" $name (keys $known | sortAlpha | join ", ")) -}}
{{- end -}}
{{- end -}}
{{- end -}}
