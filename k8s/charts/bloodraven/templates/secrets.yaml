{{- /* The generated Secrets, and what a render without a cluster assumes. See _shared.tpl. */ -}}
{{- $fullname := include "bloodraven.fullname" . -}}
{{- $nats := include "bloodraven.natsName" . -}}
{{- $secrets := list -}}
{{- if not .Values.mysql.existingSecret -}}
{{- /* The servers still use these passwords after the release is uninstalled. */ -}}
{{- $annotations := dict "bloodraven.shipstream.io/require-group-mark" (include "bloodraven.requiresMark" .) -}}
{{- $secrets = append $secrets (dict "name" (include "bloodraven.mysqlSecret" .) "keep" true "annotations" $annotations "passwords" (list "password" "replication-password")) -}}
{{- end -}}
{{- if and .Values.nats.enabled (not .Values.nats.existingSecret) -}}
{{- $secrets = append $secrets (dict "name" $nats "passwords" (append (include "bloodraven.natsUsers" . | fromJsonArray) "routes-password")) -}}
{{- end -}}
{{- if not .Values.certificates.certManager -}}
{{- range $authority, $leaf := include "bloodraven.authorities" . | fromYaml -}}
{{- $signer := dict "namespace" $.Release.Namespace "name" (printf "%s-%s" $fullname $authority) -}}
{{- $secrets = append $secrets (dict "name" $signer.name "keep" true "isAuthority" true) -}}
{{- if $leaf }}{{ $secrets = append $secrets (dict "name" (printf "%s-%s" $fullname $leaf.name) "signer" $signer "hosts" $leaf.hosts) }}{{ end -}}
{{- end -}}
{{- end -}}

{{- $config := list "v1" "configmaps" $fullname -}}
{{- $assumptions := list -}}
{{- if not (kindIs "bool" .Values.mysql.requireGroupMark) -}}
{{- $problem := "the installed release requires no group mark. Set mysql.requireGroupMark to true if all servers have one, and otherwise to false" -}}
{{- $assumptions = append $assumptions (dict "when" $config "then" (list (concat $config (list "/data/fencer.toml" "require-group-mark = true"))) "problem" $problem) -}}
{{- end -}}
{{- if and .Values.nats.enabled (not (kindIs "bool" .Values.nats.tls)) -}}
{{- $servers := list "v1" "configmaps" $nats -}}
{{- $problem := "the installed NATS servers do not use TLS, which a rolling update cannot enable. Set nats.tls to false" -}}
{{- $assumptions = append $assumptions (dict "when" $servers "then" (list (concat $servers (list "/data/nats.conf" "cert_file"))) "problem" $problem) -}}
{{- end -}}
{{- if not (kindIs "bool" .Values.networkPolicies.enabled) -}}
{{- $problem := "the installed release has no NetworkPolicies. Set networkPolicies.enabled to true to add them, or to false" -}}
{{- $assumptions = append $assumptions (dict "when" $config "then" (list (list "networking.k8s.io/v1" "networkpolicies" $fullname)) "problem" $problem) -}}
{{- end -}}

{{- $job := merge (pick .Values "nodeSelector" "tolerations") (dict "name" (printf "%s-presync" $fullname) "pullPolicy" .Values.image.pullPolicy) -}}
{{- $_ := set $job "image" (include "bloodraven.image" (dict "image" .Values.image "tag" .Chart.AppVersion)) -}}
{{- $_ := set $job "securityContext" (include "bloodraven.podSecurityContext" (dict "root" . "id" 65532) | fromYaml) -}}
{{- include "shared.secrets" (dict "root" . "labels" (include "bloodraven.labels" . | fromYaml) "secrets" $secrets "assumptions" $assumptions "job" $job) }}
