{{/* The release name, with the chart name appended unless it is already included. */}}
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

{{/* The hosts in a group's spec that the controllers may connect to, as a TOML array. */}}
{{- define "bloodraven.allowedHosts" -}}
{{- $below := empty .Values.allNamespaces | ternary (printf "%s." (include "bloodraven.groupsNamespace" .)) "" -}}
{{- $own := .Values.mysql.allowedHosts | default (list (printf "*.%ssvc" $below) (printf "*.%ssvc.cluster.local" $below)) -}}
{{- /* With --reuse-values, an older release may lack newer values. */ -}}
{{- concat $own (.Values.mysql.moreAllowedHosts | default list) | uniq | toJson -}}
{{- end -}}

{{/* The content of a file in the chart. Takes a dict of `root` and `path`. Helm itself reads a missing file as empty. */}}
{{- define "bloodraven.file" -}}
{{- $content := .root.Files.Get .path -}}
{{- if not (trim $content) -}}
{{- fail (printf "the chart's file %s is missing or empty, so this copy of the chart is incomplete. Install from the packaged chart or from a complete checkout" .path) -}}
{{- end -}}
{{- $content -}}
{{- end -}}

{{/* An image reference, by digest if set, otherwise by tag. Takes a dict of `image` and the default `tag`. */}}
{{- define "bloodraven.image" -}}
{{- if .image.digest -}}
{{- printf "%s@%s" .image.repository .image.digest -}}
{{- else -}}
{{- printf "%s:%s" .image.repository (.image.tag | default .tag) -}}
{{- end -}}
{{- end -}}

{{/* Formats a string, number or boolean. Helm parses all numbers as floats and would otherwise print 1e+06. */}}
{{- define "bloodraven.scalar" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) -}}
{{- printf "%.0f" . -}}
{{- else -}}
{{- . -}}
{{- end -}}
{{- end -}}

{{/*
How replicas verify their source. Takes a dict of `root` and the controller's `name`. By default replicas use
the controllers' TLS mode and CA path; the mysql-group chart's servers have the CA at that path too. The chart
cannot know the path on other servers.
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

{{/* Not empty without high availability. With --reuse-values, an older release lacks the value. */}}
{{- define "bloodraven.isSmall" -}}
{{- if eq (toString .Values.highAvailability) "false" }}true{{ end -}}
{{- end -}}

{{/*
The single server has a StatefulSet of its own. In a shared one, the new members would wait for a vote from the first, which
Kubernetes only updates once they are ready. A single server cannot open a cluster's stream either.
*/}}
{{- define "bloodraven.natsStatefulSet" -}}
{{- include "bloodraven.natsName" . }}{{ if include "bloodraven.isSmall" . }}-single{{ end -}}
{{- end -}}

{{- define "bloodraven.natsCount" -}}
{{- if include "bloodraven.isSmall" . }}1{{ else }}3{{ end -}}
{{- end -}}

{{/* The data of the controllers' ConfigMap, as JSON. Empty for a new release. */}}
{{- define "bloodraven.installedConfig" -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "bloodraven.fullname" .) }}{{ toJson .data }}{{ end -}}
{{- end -}}

{{/* Not empty if servers must have a group mark. By default an installed release keeps its setting, also through its retained Secret. */}}
{{- define "bloodraven.requiresMark" -}}
{{- $installed := include "bloodraven.installedConfig" . -}}
{{- if kindIs "bool" .Values.mysql.requireGroupMark -}}
{{- ternary "true" "" .Values.mysql.requireGroupMark -}}
{{- else if $installed -}}
{{- ternary "true" "" (contains "require-group-mark = true" $installed) -}}
{{- else -}}
{{- $retained := lookup "v1" "Secret" .Release.Namespace (printf "%s-mysql" (include "bloodraven.fullname" .)) -}}
{{- dig "metadata" "annotations" "bloodraven.shipstream.io/require-group-mark" (ternary "true" "" (empty $retained)) $retained -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the chart's NATS servers use TLS. By default, running servers keep their setting, because a rolling update cannot change it. */}}
{{- define "bloodraven.natsTls" -}}
{{- if not .Values.nats.enabled -}}
{{- else if kindIs "bool" .Values.nats.tls -}}
{{- ternary "true" "" .Values.nats.tls -}}
{{- else -}}
{{- $found := lookup "v1" "ConfigMap" .Release.Namespace (include "bloodraven.natsName" .) -}}
{{- if or (not $found) (contains "cert_file" (dig "data" "nats.conf" "" $found)) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the release has NetworkPolicies. By default a new one has, and an installed one keeps its setting. */}}
{{- define "bloodraven.hasPolicies" -}}
{{- if kindIs "bool" .Values.networkPolicies.enabled -}}
{{- ternary "true" "" .Values.networkPolicies.enabled -}}
{{- else if not (include "bloodraven.installedConfig" .) }}true
{{- else if lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace (include "bloodraven.fullname" .) }}true
{{- end -}}
{{- end -}}

{{/* The users of NATS, without the controllers' prefix `bloodraven-`, as a JSON array. */}}
{{- define "bloodraven.natsUsers" -}}
{{- append (include "bloodraven.programs" . | fromYaml | keys | sortAlpha) "kubectl-bloodraven" | toJson -}}
{{- end -}}

{{/*
The CAs of the release, each with the certificate that this chart needs from it. The groups that have no CA of their own use those
for sidecars and for MySQL.
*/}}
{{- define "bloodraven.authorities" -}}
{{- if not .Values.certificates.existingSecret }}
sidecar-authority: {name: controllers, hosts: [controller.bloodraven], duration: 2160h}
{{- end }}
{{- if include "bloodraven.natsTls" . }}
{{- /* NATS reads its certificate only at startup. localhost is for a forwarded port. */}}
{{- $service := printf "%s.%s.svc" (include "bloodraven.natsName" .) .Release.Namespace }}
nats-authority: {name: nats-tls, hosts: {{ list $service (printf "*.%s" $service) "localhost" | toJson }}, duration: 87600h}
{{- end }}
{{- if not .Values.mysql.tls.caSecret }}
mysql-authority: {}
{{- end }}
{{- end -}}

{{/* The Secret whose ca.crt the controllers verify the bus with. Empty if there is none. */}}
{{- define "bloodraven.busCaSecret" -}}
{{- if include "bloodraven.natsTls" . }}{{ include "bloodraven.natsName" . }}-tls
{{- else if not .Values.nats.enabled }}{{ .Values.bus.caSecret }}
{{- end -}}
{{- end -}}

{{/* The Secret with the bus passwords. Empty if the bus needs no authentication. */}}
{{- define "bloodraven.busSecret" -}}
{{- if .Values.nats.enabled -}}
{{- .Values.nats.existingSecret | default (include "bloodraven.natsName" .) -}}
{{- else -}}
{{- .Values.bus.existingSecret -}}
{{- end -}}
{{- end -}}

{{/* The bus user shared by all controllers. Empty if each controller has its own user or none is needed. */}}
{{- define "bloodraven.sharedBusUser" -}}
{{- if not .Values.nats.enabled }}{{ .Values.bus.user }}{{ end -}}
{{- end -}}

{{/* A storage size in bytes, for comparison: Kubernetes normalizes 1024Mi to 1Gi. */}}
{{- define "bloodraven.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- round (mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .))) 0 | printf "%.0f" -}}
{{- end -}}

{{/* Rejects changes to the NATS volumes, which Kubernetes would reject partway through the upgrade. */}}
{{- define "bloodraven.checkStorage" -}}
{{- $name := include "bloodraven.natsStatefulSet" . -}}
{{- $storage := .Values.nats.storage -}}
{{- $spec := dig "spec" (dict) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- $isOther := and $spec (ne $storage.enabled (not (empty $spec.volumeClaimTemplates))) -}}
{{- range $spec.volumeClaimTemplates -}}
{{- $size := dig "spec" "resources" "requests" "storage" "" . -}}
{{- $class := dig "spec" "storageClassName" "" . -}}
{{- if or (ne (include "bloodraven.bytes" $size) (include "bloodraven.bytes" $storage.size)) (ne $class $storage.className) }}{{ $isOther = true }}{{ end -}}
{{- end -}}
{{- if $isOther -}}
{{- fail (printf "nats.storage: the volumes of StatefulSet %s are immutable. Delete it first, and the upgrade will recreate it: kubectl -n %s delete statefulset %s" $name .Release.Namespace $name) -}}
{{- end -}}
{{- end -}}

{{/* Rejects invalid combinations of values and says how to fix them. */}}
{{- define "bloodraven.check" -}}
{{- if and (not .Values.nats.enabled) (not .Values.bus.urls) -}}
{{- fail "no message bus: set nats.enabled=true, or list your servers in bus.urls" -}}
{{- end -}}
{{- if and .Values.nats.enabled .Values.bus.urls -}}
{{- fail "two message buses: set nats.enabled=false to use bus.urls" -}}
{{- end -}}
{{- if and .Values.bus.user (not .Values.bus.existingSecret) -}}
{{- fail "bus.user needs a password: set bus.existingSecret to a Secret with the key `password`" -}}
{{- end -}}
{{- $tls := .Values.mysql.tls -}}
{{- if and $tls.clientSecret (eq $tls.mode "disabled") -}}
{{- fail "mysql.tls.clientSecret: a client certificate requires TLS; set mysql.tls.mode=required or stricter" -}}
{{- end -}}
{{- $replicas := .Values.mysql.replicationTls | default dict -}}
{{- $mode := $replicas.mode | default $tls.mode -}}
{{- if and $replicas.caFile (not (hasPrefix "verify-" $mode)) -}}
{{- fail "mysql.replicationTls.caFile is set, but this mode does not verify certificates: set mysql.replicationTls.mode=verify-identity" -}}
{{- end -}}
{{- if and (hasPrefix "verify-" ($replicas.mode | default "")) (not $replicas.caFile) (or $tls.caSecret (not (hasPrefix "verify-" $tls.mode))) -}}
{{- fail (printf "mysql.replicationTls.mode=%s needs mysql.replicationTls.caFile, the path of the CA certificate on the MySQL hosts" $replicas.mode) -}}
{{- end -}}
{{- if ne (empty $replicas.certFile) (empty $replicas.keyFile) -}}
{{- fail "mysql.replicationTls: certFile and keyFile must be set together" -}}
{{- end -}}
{{- if and .Values.allNamespaces .Values.groupsNamespace -}}
{{- fail "allNamespaces manages all namespaces: leave groupsNamespace empty" -}}
{{- end -}}
{{- range $key, $_ := .Values.nats.podLabels -}}
{{- if hasKey (include "bloodraven.labels" $ | fromYaml) $key | or (has $key (list "app.kubernetes.io/component" "app.kubernetes.io/part-of")) -}}
{{- fail (printf "nats.podLabels: the label %s is reserved for the chart; use another key" $key) -}}
{{- end -}}
{{- end -}}
{{- $settings := dict "settings" .Values.settings -}}
{{- range $name, $own := .Values.programs }}{{ $_ := set $settings (printf "programs.%s.settings" $name) (($own | default dict).settings | default dict) }}{{ end -}}
{{- range $place, $keys := $settings -}}
{{- range $key, $_ := $keys -}}
{{- if hasSuffix "password" $key -}}
{{- fail (printf "%s.%s: this password would be visible to anyone who can read pods. Use a Secret instead: mysql.existingSecret or bus.existingSecret" $place $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $known := include "bloodraven.programs" . | fromYaml -}}
{{- range $name, $_ := .Values.programs -}}
{{- if not (hasKey $known $name) -}}
{{- fail (printf "programs.%s: unknown controller; valid names are: %s" $name (keys $known | sortAlpha | join ", ")) -}}
{{- end -}}
{{- end -}}
{{- end -}}
