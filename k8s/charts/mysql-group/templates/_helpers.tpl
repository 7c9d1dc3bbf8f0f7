{{- define "mysql-group.group" -}}
{{- .Values.group | default .Release.Name -}}
{{- end -}}

{{/* Servers and Services are named mysql-<group>. */}}
{{- define "mysql-group.fullname" -}}
mysql-{{ include "mysql-group.group" . }}
{{- end -}}

{{/* The publisher finds the group's pods by these labels. */}}
{{- define "mysql-group.selector" -}}
app.kubernetes.io/name: mysql
app.kubernetes.io/instance: {{ include "mysql-group.group" . | quote }}
{{- end -}}

{{- define "mysql-group.labels" -}}
{{ include "mysql-group.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
app.kubernetes.io/part-of: {{ .Release.Name | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | quote }}
{{- end -}}

{{/* The content of a file in the chart. Takes a dict of `root` and `path`. Helm itself reads a missing file as empty. */}}
{{- define "mysql-group.file" -}}
{{- $content := .root.Files.Get .path -}}
{{- if not (trim $content) -}}
{{- fail (printf "the chart's file %s is missing or empty, so this copy of the chart is incomplete. Install from the packaged chart or from a complete checkout" .path) -}}
{{- end -}}
{{- $content -}}
{{- end -}}

{{/* An image reference, by digest if set, otherwise by tag. Takes a dict of `image` and the default `tag`. */}}
{{- define "mysql-group.image" -}}
{{- if .image.digest -}}
{{- printf "%s@%s" .image.repository .image.digest -}}
{{- else -}}
{{- printf "%s:%s" .image.repository (.image.tag | default .tag) -}}
{{- end -}}
{{- end -}}

{{/* Formats a string, number or boolean. Helm parses all numbers as floats and would otherwise print 4e+09. */}}
{{- define "mysql-group.scalar" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) -}}
{{- printf "%.0f" . -}}
{{- else -}}
{{- . -}}
{{- end -}}
{{- end -}}

{{/* The name prefix of the controller release's objects, as the bloodraven chart computes it. */}}
{{- define "mysql-group.controllers" -}}
{{- $release := .Values.controllers.release -}}
{{- ternary $release (printf "%s-bloodraven" $release) (contains "bloodraven" $release) | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/*
Resolves the value `isolation` to YAML with its two booleans, `isNew` and `hadAccounts`. An installed group keeps its
settings. So does one that is reinstalled on its retained data, which its retained Secrets show.
*/}}
{{- define "mysql-group.isolation" -}}
{{- $fullname := include "mysql-group.fullname" . -}}
{{- $group := lookup "shipstream.io/v1alpha1" "MysqlFailoverGroup" .Release.Namespace (include "mysql-group.group" .) -}}
{{- $retained := lookup "v1" "Secret" .Release.Namespace (printf "%s-accounts" $fullname) -}}
{{- $isNew := not (or $group $retained) -}}
{{- $before := dig "metadata" "annotations" "bloodraven.shipstream.io/isolation" "{}" ($group | default $retained) | fromJson -}}
{{- if and $isNew (.Values.accounts).existingSecret -}}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "mysql-group.firstVolume" .) -}}
{{- $isNew = false -}}
{{- $own := lookup "v1" "Secret" .Release.Namespace (.Values.controllers.mysqlSecret | default (printf "%s-controllers" $fullname)) -}}
{{- $_ := set $before "accounts" (hasKey (dig "metadata" "labels" (dict) $own) "bloodraven.shipstream.io/credentials-for") -}}
{{- $_ := set $before "certificates" (and $before.accounts (not (empty (lookup "v1" "Secret" .Release.Namespace (printf "%s-authority" $fullname))))) -}}
{{- end -}}
{{- end -}}
{{- $wanted := .Values.isolation | default dict -}}
{{- $accounts := kindIs "bool" $wanted.accounts | ternary $wanted.accounts (or $before.accounts $isNew) -}}
{{- $certificates := kindIs "bool" $wanted.certificates | ternary $wanted.certificates (or $before.certificates (and $isNew $accounts)) -}}
{{- if and $certificates (not $accounts) -}}
{{- fail "isolation.certificates needs isolation.accounts=true, because the shared passwords must not be sent to servers that a group certifies itself" -}}
{{- end -}}
{{- if and $group (ne $certificates (not (empty $before.certificates))) -}}
{{- fail "isolation.certificates cannot be changed while the group is installed, because its servers and their clients trust the current CA; set it to auto" -}}
{{- end -}}
{{- dict "accounts" $accounts "certificates" $certificates "isNew" $isNew "hadAccounts" $before.accounts | toYaml -}}
{{- end -}}

{{/* The Secret with the passwords of the controllers' and the replication account. */}}
{{- define "mysql-group.mysqlSecret" -}}
{{- if .Values.controllers.mysqlSecret }}{{ .Values.controllers.mysqlSecret }}
{{- else if (include "mysql-group.isolation" . | fromYaml).accounts }}{{ include "mysql-group.fullname" . }}-controllers
{{- else }}{{ include "mysql-group.controllers" . }}-mysql
{{- end -}}
{{- end -}}

{{/* The group's spec.credentials. */}}
{{- define "mysql-group.credentials" -}}
{{- $isolation := include "mysql-group.isolation" . | fromYaml -}}
{{- if $isolation.accounts }}
accountsSecret: {{ include "mysql-group.mysqlSecret" . | quote }}
{{- end }}
{{- if $isolation.certificates }}
mysqlCASecret: {{ include "mysql-group.fullname" . }}-controllers-tls
sidecarsSecret: {{ include "mysql-group.fullname" . }}-controllers-tls
{{- end }}
{{- end -}}

{{- define "mysql-group.accountsSecret" -}}
{{- /* With --reuse-values, an older release may lack newer values. */ -}}
{{- (.Values.accounts | default dict).existingSecret | default (printf "%s-accounts" (include "mysql-group.fullname" .)) -}}
{{- end -}}

{{/* The Secret with the account on the source. Any group can be made a standby by `kubectl bloodraven cutover --from`. */}}
{{- define "mysql-group.sourceSecret" -}}
{{- ((.Values.spec).source).secretName | default (printf "%s-source" (include "mysql-group.fullname" .)) -}}
{{- end -}}

{{- define "mysql-group.cacheSecret" -}}
{{- .Values.cache.existingSecret | default (printf "%s-cache" (include "mysql-group.fullname" .)) -}}
{{- end -}}

{{/*
The server_id, derived from the site name so that it is stable when sites are added and was never used by
another server. A replica skips events that carry its own server_id, so reusing an id would lose writes. All
ids are above 16, because ids up to 16 may have been assigned by site order.
*/}}
{{- define "mysql-group.serverId" -}}
{{- printf "%s/%s/%s" .root.Release.Namespace (include "mysql-group.group" .root) .site | sha256sum | trunc 7 | printf "0x1%s" | int64 -}}
{{- end -}}

{{/* A storage size in bytes, for comparison: Kubernetes normalizes 1024Mi to 1Gi. */}}
{{- define "mysql-group.bytes" -}}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- round (mulf (regexFind "^[0-9.]+([eE][+-]?[0-9]+)?" .) (get $units (regexFind "[A-Za-z]*$" .))) 0 | printf "%.0f" -}}
{{- end -}}

{{/*
Rejects the changes to a StatefulSet's volumes that Kubernetes would reject partway through the upgrade. Takes a
dict of `root`, the StatefulSet's `name`, `storage`, and its `key` in the values.
*/}}
{{- define "mysql-group.checkStorage" -}}
{{- $found := lookup "apps/v1" "StatefulSet" .root.Release.Namespace .name -}}
{{- range dig "spec" "volumeClaimTemplates" (list) $found -}}
{{- $size := dig "spec" "resources" "requests" "storage" "" . -}}
{{- $class := dig "spec" "storageClassName" "" . -}}
{{- if ne $class $.storage.className -}}
{{- fail (printf "%s.className: nothing was changed, because the volume of StatefulSet %s has the class %q, which is immutable" $.key $.name $class) -}}
{{- else if gt (include "mysql-group.bytes" $size | int64) (include "mysql-group.bytes" $.storage.size | int64) -}}
{{- fail (printf "%s.size: nothing was changed, because Kubernetes cannot shrink the volume of StatefulSet %s. Set it to %s or more" $.key $.name $size) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Not empty if the site's cache is installed with the default update strategy. Server-side apply cannot remove the defaulted rollingUpdate,
and the API server refuses it beside OnDelete, so such a StatefulSet keeps its strategy until the user patches it.
*/}}
{{- define "mysql-group.rollsCache" -}}
{{- $name := printf "cache-%s-%s" (include "mysql-group.group" .root) .site -}}
{{- $found := lookup "apps/v1" "StatefulSet" .root.Release.Namespace $name -}}
{{- if eq (dig "spec" "updateStrategy" "type" "" $found) "RollingUpdate" }}{{ $name }}{{ end -}}
{{- end -}}

{{- define "mysql-group.firstPrimary" -}}
{{- $first := .Values.firstPrimary -}}
{{- $roles := include "mysql-group.roles" . | fromJson -}}
{{- range .Values.sites -}}
{{- if and (not $first) (eq (get $roles .name) "PrimaryCandidate") -}}
{{- $first = .name -}}
{{- end -}}
{{- end -}}
{{- $first -}}
{{- end -}}

{{/* Rejects invalid combinations of values and says how to fix them. */}}
{{- define "mysql-group.check" -}}
{{- $names := list -}}
{{- $candidates := list -}}
{{- $roles := include "mysql-group.roles" . | fromJson -}}
{{- range .Values.sites -}}
{{- if has .name $names -}}
{{- fail (printf "sites: duplicate site name %q" .name) -}}
{{- end -}}
{{- if or (has .name (list "primary" "replicas")) (and (eq .name "proxy") ($.Values.proxy).enabled) -}}
{{- fail (printf "sites: %q is reserved for a group-wide Service; choose another site name" .name) -}}
{{- end -}}
{{- $names = append $names .name -}}
{{- if eq (get $roles .name) "PrimaryCandidate" }}{{ $candidates = append $candidates .name }}{{ end -}}
{{- end -}}
{{- if lt (len $candidates) (min 2 (len $names)) -}}
{{- fail "sites: the only site, or else at least two, must be PrimaryCandidate, or there is no site to fail over to" -}}
{{- end -}}
{{- if and .Values.firstPrimary (not (has .Values.firstPrimary $candidates)) -}}
{{- fail (printf "firstPrimary: %q is not a PrimaryCandidate; the candidates are: %s" .Values.firstPrimary (join ", " $candidates)) -}}
{{- end -}}
{{- $longest := 43 -}}
{{- range $names -}}
{{- if gt (len (printf "%s-%s" (include "mysql-group.group" $) .)) $longest -}}
{{- fail (printf "%s-%s is too long for pod and Service names: the limit is %d characters" (include "mysql-group.group" $) . $longest) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.controllers.mysqlSecret (include "mysql-group.isolation" . | fromYaml).accounts -}}
{{- with lookup "v1" "Secret" .Release.Namespace .Values.controllers.mysqlSecret -}}
{{- if ne (dig "metadata" "labels" "bloodraven.shipstream.io/credentials-for" "" .) (include "mysql-group.group" $) -}}
{{- fail (include "mysql-group.unlabelledSecret" $) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $space := .Values.controllers.namespace | default .Release.Namespace -}}
{{- $issuer := printf "%s-sidecar-authority" (include "mysql-group.controllers" .) -}}
{{- if and .Values.certificates.certManager (not (include "mysql-group.isolation" . | fromYaml).certificates) (ne $space .Release.Namespace) (not (lookup "cert-manager.io/v1" "Issuer" .Release.Namespace $issuer)) -}}
{{- fail (printf "certificates.certManager: the issuers of release %s are in the namespace %s (controllers.namespace), and can only sign there. Set certificates.certManager=false here so that Helm signs with the same CAs, or install the bloodraven chart in %s" .Values.controllers.release $space .Release.Namespace) -}}
{{- end -}}
{{- range $place, $settings := dict "sidecar" .Values.sidecar.settings "proxy" (.Values.proxy).settings -}}
{{- range $key, $_ := $settings -}}
{{- if hasSuffix "password" $key -}}
{{- fail (printf "%s.settings.%s: this password would be visible to anyone who can read pods. The %s gets its password from accounts.existingSecret" $place $key $place) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range $place, $labels := dict "podLabels" .Values.podLabels "cache.podLabels" .Values.cache.podLabels "proxy.podLabels" (.Values.proxy).podLabels "backup.podLabels" (.Values.backup).podLabels -}}
{{- range $key, $_ := $labels -}}
{{- if or (hasPrefix "shipstream.io/" $key) (has $key (list "app.kubernetes.io/name" "app.kubernetes.io/instance")) -}}
{{- fail (printf "%s: the label %s is reserved, because Services and controllers select pods by it; use another key" $place $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with .Values.mysql.storage.maxSize -}}
{{- if lt (include "mysql-group.bytes" . | int64) (include "mysql-group.bytes" $.Values.mysql.storage.size | int64) -}}
{{- fail (printf "mysql.storage.maxSize: %s is less than the size, %s; raise it" . $.Values.mysql.storage.size) -}}
{{- end -}}
{{- end -}}
{{- if hasKey .Values.spec "credentials" -}}
{{- fail "spec.credentials: the chart sets this field; use the value `isolation` instead" -}}
{{- end -}}
{{- if hasKey .Values.spec "sites" -}}
{{- fail "spec.sites: list the sites in the top-level value `sites` instead" -}}
{{- end -}}
{{- end -}}

{{/* The sidecar container. Takes a dict of `root` and `site`. */}}
{{- define "mysql-group.sidecar" -}}
{{- $root := .root -}}
{{- $isEncrypted := ($root.Values.encryption).keySecret -}}
- name: sidecar
  image: {{ include "mysql-group.image" (dict "image" $root.Values.sidecar.image "tag" $root.Chart.AppVersion) | quote }}
  imagePullPolicy: {{ $root.Values.sidecar.image.pullPolicy | quote }}
  command: [/usr/bin/bloodraven-sidecar]
  args:
    - "--config=/etc/bloodraven/config/{{ .site.name }}.toml"
    - --set=sidecar.binlog-index=/var/lib/mysql/binlog.index
    {{- if $isEncrypted }}
    - --set=sidecar.keyring-file=/run/keyring/keyring
    - --set=sidecar.key-secret-dir=/etc/mysql-keys
    {{- end }}
    {{- range $key, $value := $root.Values.sidecar.settings }}
    - {{ printf "--set=%s=%s" $key (include "mysql-group.scalar" $value) | quote }}
    {{- end }}
  ports:
    - {name: sidecar, containerPort: 8443}
    - {name: metrics, containerPort: 8080}
  # A lagging, diverged or cloning replica is not ready, so the disruption budget protects the other sites. /readyz
  # would be wrong here: it fails during an API server outage.
  readinessProbe:
    httpGet: {path: /available, port: 8080}
    periodSeconds: 2
    timeoutSeconds: 3
    failureThreshold: 3
  livenessProbe:
    httpGet: {path: /livez, port: 8080}
    periodSeconds: 10
    timeoutSeconds: 3
    failureThreshold: 6
  resources: {{- toYaml $root.Values.sidecar.resources | nindent 4 }}
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities:
      drop: [ALL]
  volumeMounts:
    - {name: data, mountPath: /var/lib/bloodraven, subPath: sidecar}
    - {name: data, mountPath: /var/lib/mysql, subPath: mysql, readOnly: true}
    {{- if $isEncrypted }}
    - {name: run, mountPath: /run/keyring, subPath: keyring, readOnly: true}
    - {name: bloodraven-keys, mountPath: /etc/mysql-keys, readOnly: true}
    {{- end }}
    - {name: run, mountPath: /run/mysqld, subPath: mysqld}
    - {name: start, mountPath: /etc/bloodraven/config, readOnly: true}
    - {name: sidecar-account, mountPath: /etc/mysql-accounts, readOnly: true}
    - {name: sidecar-certificate, mountPath: /etc/bloodraven/sidecar, readOnly: true}
    - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end -}}

{{/* The end of a Service's metadata and the start of its spec. Takes its entry in the value `services`. */}}
{{- define "mysql-group.serviceOptions" -}}
{{- with (. | default dict).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
{{- end }}
spec:
{{- with omit (. | default dict) "annotations" }}
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}
