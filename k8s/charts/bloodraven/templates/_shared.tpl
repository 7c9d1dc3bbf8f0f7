{{/*
The templates that both charts use. Edit the file of the bloodraven chart; `cargo xtask schema` copies it.

Helm looks up what is installed, and so keeps Secrets and settings. Argo CD and `helm template` render without a cluster.
Their output is the same for a new and an installed release, so it contains no generated Secret. Instead, a Job in the cluster
creates the missing ones, and stops the sync if the installed release is not what the render has assumed.
*/}}

{{/* Not empty if `lookup` works. A namespace that does not exist yet has no ConfigMap, but an empty list is an object too. */}}
{{- define "shared.hasCluster" -}}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt" }}true
{{- else if lookup "v1" "Secret" .Release.Namespace "" }}true
{{- end -}}
{{- end -}}

{{/* The paths in `protected` whose values are in use, separated by commas. The next upgrade finds them in an annotation. */}}
{{- define "shared.valuesInUse" -}}
{{- $inUse := list -}}
{{- range $path, $_ := .protected | fromYaml -}}
{{- $value := $.root.Values -}}
{{- range splitList "." $path }}{{ $value = index ($value | default dict) . }}{{ end -}}
{{- if $value }}{{ $inUse = append $inUse $path }}{{ end -}}
{{- end -}}
{{- join "," $inUse -}}
{{- end -}}

{{/*
Refuses values that omit one that the release uses. Helm resets all omitted values as soon as an upgrade is given any. Takes a dict of
`root`, `protected` and `inUse`, the list of their paths.
*/}}
{{- define "shared.checkRemovals" -}}
{{- $lost := list -}}
{{- range $path, $about := .protected | fromYaml -}}
{{- $value := $.root.Values -}}
{{- range splitList "." $path }}{{ $value = index ($value | default dict) . }}{{ end -}}
{{- if and (has $path $.inUse) (kindIs "invalid" $value) -}}
{{- $lost = append $lost (printf "  %s. If you intend that, %s" (first $about) (dig "advice" "" (ternary (last $about) (dict) (kindIs "map" (last $about))) | default (printf "set %s: %s" $path (last $about | toJson)))) -}}
{{- end -}}
{{- end -}}
{{- with $lost -}}
{{- fail (printf "nothing was changed, because these values would remove:\n%s\nOtherwise pass the release's values file with --values. To write it, run: helm get values %s --output yaml --namespace %s" (join "\n" .) $.root.Release.Name $.root.Release.Namespace) -}}
{{- end -}}
{{- end -}}

{{/*
Renders generated Secrets, or the Job that creates them. Takes a dict of:

  root, labels  The chart's context, and the labels of every object.
  secrets       The Secrets, each CA before its certificates. Each has a `name`, optionally `labels`, `annotations` and `keep` (after an
                uninstallation), and either `passwords` (keys) with fixed `text`, or `isAuthority`, or `hosts` with the `signer`'s
                namespace and name. For Helm, `initial` has data to use instead of new passwords.
  assumptions   For the Job. If the fact `when` holds, one of the facts in `then` must too, or the Job reports the `problem`. A fact is
                [API version, resource, name, JSON pointer, text], and holds if that field exists and contains the text. The last two are optional.
  job           Its `name`, `image`, `pullPolicy`, `securityContext`, and the `nodeSelector` and `tolerations` of its pod.
*/}}
{{- define "shared.secrets" -}}
{{- $secrets := list -}}
{{- range .secrets -}}
{{- $annotations := merge (dict) (.annotations | default dict) (ternary (dict) (dict "helm.sh/resource-policy" "keep") (not .keep)) -}}
{{- $secrets = append $secrets (merge (dict "annotations" $annotations "labels" (merge (dict) (.labels | default dict) $.labels)) (omit . "keep")) -}}
{{- end -}}
{{- if include "shared.hasCluster" .root -}}
{{- include "shared.secretObjects" (dict "namespace" .root.Release.Namespace "secrets" $secrets) -}}
{{- else if or $secrets .assumptions -}}
{{- include "shared.presyncJob" (set (omit . "secrets") "secrets" $secrets) -}}
{{- end -}}
{{- end -}}

{{- define "shared.secretObjects" -}}
{{- $rendered := dict -}}
{{- range .secrets }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" $.namespace .name) | default .initial | default dict }}
{{- if .signer }}
{{- $signer := get $rendered (printf "%s/%s" .signer.namespace .signer.name) | default (dig "data" (dict) (lookup "v1" "Secret" .signer.namespace .signer.name)) }}
{{- if not (get $signer "tls.key") }}
{{- fail (printf "Secret %s not found in %s: install the bloodraven chart first, or set controllers.release to its release name" .signer.name .signer.namespace) }}
{{- end }}
{{- $authority := get $signer "tls.crt" }}
{{- if not (and (get $data "tls.crt") (get $data "tls.key") (eq (get $data "ca.crt") $authority)) }}
{{- $made := genSignedCert "bloodraven" nil .hosts 3650 (buildCustomCert $authority (get $signer "tls.key")) }}
{{- $data = dict "ca.crt" $authority "tls.crt" ($made.Cert | b64enc) "tls.key" ($made.Key | b64enc) }}
{{- end }}
{{- else if and .isAuthority (not (and (get $data "tls.crt") (get $data "tls.key"))) }}
{{- $made := genCA .name 3650 }}
{{- $data = dict "tls.crt" ($made.Cert | b64enc) "tls.key" ($made.Key | b64enc) }}
{{- end }}
{{- range .passwords }}{{ $_ := set $data . (get $data . | default (randAlphaNum 32 | b64enc)) }}{{ end }}
{{- range $key, $text := .text }}{{ $_ := set $data $key (b64enc $text) }}{{ end }}
{{- $_ := set $rendered (printf "%s/%s" $.namespace .name) $data }}
---
apiVersion: v1
kind: Secret
{{- if not .passwords }}
type: kubernetes.io/tls
{{- end }}
metadata: {{- pick . "name" "labels" "annotations" | toYaml | nindent 2 }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end -}}

{{/* Argo CD runs these objects as PreSync hooks. `kubectl apply` creates them with the others, whose pods wait for their Secrets. `hook` overrides their annotations. */}}
{{- define "shared.presyncJob" -}}
{{- $namespace := .root.Release.Namespace -}}
{{- $plan := dict "secrets" .secrets "assumptions" (.assumptions | default list) | toJson -}}
{{- $selector := dict "app.kubernetes.io/name" "bloodraven-presync" "app.kubernetes.io/instance" .root.Release.Name -}}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation" -}}
{{- $hook = merge (dict) (.hook | default dict) $hook -}}
{{- $metadata := dict "name" .job.name "labels" (merge (dict) $selector .labels) "annotations" $hook -}}
{{- $rules := dict $namespace (list) -}}
{{- range .secrets -}}
{{- $_ := set $rules $namespace (append (get $rules $namespace) (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" (list .name) "verbs" (list "get" "patch"))) -}}
{{- with .signer -}}
{{- $_ := set $rules .namespace (append (get $rules .namespace | default list) (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" (list .name) "verbs" (list "get"))) -}}
{{- end -}}
{{- end -}}
{{- if .secrets -}}
{{- $_ := set $rules $namespace (append (get $rules $namespace) (dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "create"))) -}}
{{- end -}}
{{- range .assumptions -}}
{{- range append .then .when -}}
{{- $_ := set $rules $namespace (append (get $rules $namespace) (dict "apiGroups" (list (regexReplaceAll "/?[^/]*$" (first .) "")) "resources" (list (index . 1)) "resourceNames" (list (index . 2)) "verbs" (list "get"))) -}}
{{- end -}}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
{{- range $place, $own := $rules }}
{{- $placed := merge (dict "namespace" $place "name" (ternary $.job.name (printf "%s.%s" $.job.name $namespace) (eq $place $namespace))) $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $placed | nindent 2 }}
rules: {{- uniq $own | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $placed | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $placed.name | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ $.job.name | quote }}, namespace: {{ $namespace | quote }}}
{{- end }}
{{- if ne (toString (.root.Values.networkPolicies).enabled) "false" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress: [{}]
{{- end }}
{{- /* A Job is immutable, so a changed one needs another name. */}}
{{- $digest := list $plan .job .root.Values.imagePullSecrets .root.Chart.Version | toJson | sha256sum | trunc 8 }}
{{- $last := dict "helm.sh/hook-weight" "0" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- merge (dict "name" (printf "%s-%s" .job.name $digest) "annotations" $last) $metadata | toYaml | nindent 2 }}
spec:
  ttlSecondsAfterFinished: 3600
  {{- if semverCompare ">=1.26.0-0" .root.Capabilities.KubeVersion.Version }}
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {operator: In, values: [1]}
  {{- end }}
  template:
    metadata:
      labels: {{- toYaml $selector | nindent 8 }}
    spec:
      serviceAccountName: {{ .job.name | quote }}
      restartPolicy: Never
      enableServiceLinks: false
      {{- range $field, $value := set (pick .job "securityContext" "nodeSelector" "tolerations") "imagePullSecrets" .root.Values.imagePullSecrets }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      containers:
        - name: presync
          image: {{ .job.image | quote }}
          imagePullPolicy: {{ .job.pullPolicy | quote }}
          command: [/usr/bin/kubectl-bloodraven, presync]
          {{- /* Kubernetes would expand $(NAME). */}}
          args: [{{ replace "$" "$$" $plan | quote }}]
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 20m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
{{- end -}}
