{{- /* The generated Secrets, and the checks that need the cluster. See _shared.tpl. */ -}}
{{- $isolation := include "mysql-group.isolation" . | fromYaml -}}
{{- $own := dict "bloodraven.shipstream.io/credentials-for" (include "mysql-group.group" .) -}}
{{- /* Retained data still uses its passwords, and applications may trust the CA. */ -}}
{{- $keep := not .Values.mysql.storage.deleteWithRelease -}}
{{- $secrets := list -}}
{{- if not (.Values.accounts).existingSecret -}}
{{- $annotations := dict "bloodraven.shipstream.io/isolation" (pick $isolation "accounts" "certificates" | toJson) -}}
{{- $keys := list "root-password" "fence-password" "app-password" "proxy-password" "verify-password" "exporter-password" -}}
{{- $secrets = append $secrets (dict "name" (include "mysql-group.accountsSecret" .) "keep" $keep "annotations" $annotations "passwords" $keys) -}}
{{- end -}}
{{- if and $isolation.accounts (not .Values.controllers.mysqlSecret) -}}
{{- $name := include "mysql-group.mysqlSecret" . -}}
{{- $users := dict "username" .Values.controllers.mysqlUser "replication-username" .Values.controllers.replicationUser -}}
{{- $secret := dict "name" $name "keep" $keep "labels" $own "text" $users "passwords" (list "password" "replication-password") -}}
{{- if not (or $isolation.isNew (.Values.accounts).resetPasswords (lookup "v1" "Secret" .Release.Namespace $name)) -}}
{{- /* Existing servers keep their passwords, so only those can work. */ -}}
{{- $shared := lookup "v1" "Secret" .Release.Namespace (printf "%s-mysql" (include "mysql-group.controllers" .)) -}}
{{- if or $isolation.hadAccounts (not $shared) -}}
{{- fail (printf "Secret %s is missing, and the servers' current passwords are unknown. Put them in a Secret and set controllers.mysqlSecret, or set accounts.resetPasswords=true and restart the servers" $name) -}}
{{- end -}}
{{- $_ := set $secret "initial" $shared.data -}}
{{- end -}}
{{- $secrets = append $secrets $secret -}}
{{- end -}}
{{- if and .Values.cache.enabled (not .Values.cache.existingSecret) -}}
{{- $secrets = append $secrets (dict "name" (include "mysql-group.cacheSecret" .) "labels" $own "passwords" (list "password" "app-password")) -}}
{{- end -}}
{{- if include "mysql-group.generatesAuthority" . -}}
{{- $secrets = append $secrets (dict "name" (printf "%s-authority" (include "mysql-group.fullname" .)) "keep" $keep "isAuthority" true) -}}
{{- end -}}
{{- if not .Values.certificates.certManager -}}
{{- $secrets = concat $secrets (include "mysql-group.certificates" . | fromJsonArray) -}}
{{- end -}}

{{- $image := .Values.sidecar.image -}}
{{- $job := merge (pick .Values "nodeSelector" "tolerations") (dict "name" (include "mysql-group.jobName" (dict "root" . "verb" "presync")) "pullPolicy" $image.pullPolicy) -}}
{{- $_ := set $job "image" (include "mysql-group.image" (dict "image" $image "tag" .Chart.AppVersion)) -}}
{{- $_ := set $job "securityContext" (include "mysql-group.podSecurityContext" (dict "root" . "id" 65532) | fromYaml) -}}
{{- $assumptions := include "mysql-group.assumptions" . | fromYamlArray -}}
{{- include "shared.secrets" (dict "root" . "labels" (include "mysql-group.labels" . | fromYaml) "secrets" $secrets "assumptions" $assumptions "job" $job) }}

{{- if include "shared.hasCluster" . }}
{{- /*
A rollback renders nothing, so group.yaml cannot refuse it. The API server would refuse only the group, after Helm has taken a later
site's files out of the other objects, and that site could not restart.
*/}}
{{- $group := list "shipstream.io/v1alpha1" "mysqlfailovergroups" (include "mysql-group.group" .) }}
{{- $known := list }}
{{- range $index := until (len .Values.sites | add1 | int) }}
{{- $name := append $group (printf "/spec/sites/%d/name" $index) }}
{{- $own := list }}
{{- range $.Values.sites }}{{ $own = append $own (append $name .name) }}{{ end }}
{{- $known = append $known (dict "when" $name "then" $own "problem" (printf "spec.sites[%d] was added after this revision; run helm upgrade with the earlier values and all sites instead" $index)) }}
{{- end }}
{{- $_ := set $job "name" (include "mysql-group.jobName" (dict "root" . "verb" "rollback")) }}
{{- $hook := dict "helm.sh/hook" "pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- include "shared.presyncJob" (dict "root" . "labels" (include "mysql-group.labels" . | fromYaml) "secrets" (list) "assumptions" $known "job" $job "hook" $hook) }}
{{- end }}
