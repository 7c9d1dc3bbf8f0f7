{{/* The Jobs that run a command of the kubectl plugin. Each template takes a dict of `root`, `verb` and optionally `annotations`. */}}
{{- define "mysql-group.jobSelector" -}}
app.kubernetes.io/name: bloodraven-{{ .verb }}
app.kubernetes.io/instance: {{ include "mysql-group.group" .root | quote }}
{{- end -}}

{{/* Shorter than the other names, because a CronJob's may have only 52 characters. */}}
{{- define "mysql-group.jobName" -}}
{{ .verb }}-{{ include "mysql-group.group" .root }}
{{- end -}}

{{- define "mysql-group.jobMetadata" -}}
name: {{ include "mysql-group.jobName" . | quote }}
labels: {{- merge (include "mysql-group.jobSelector" . | fromYaml) (include "mysql-group.labels" .root | fromYaml) | toYaml | nindent 2 }}
{{- with .annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/*
The metadata of a Job that is a hook. Also takes `hook`, its annotations. `kubectl apply` runs it as an ordinary Job, which is
immutable, so a render without a cluster names it after the values.
*/}}
{{- define "mysql-group.hookMetadata" -}}
{{- $metadata := include "mysql-group.jobMetadata" (dict "root" .root "verb" .verb "annotations" .hook) | fromYaml -}}
{{- if not (include "shared.hasCluster" .root) -}}
{{- $_ := set $metadata "name" (printf "%s-%s" $metadata.name (list .root.Values .root.Chart.Version | toJson | sha256sum | trunc 8)) -}}
{{- end -}}
{{- toYaml $metadata -}}
{{- end -}}

{{/* Under such a name, a finished Job would keep the same values from being applied again. Takes the root. */}}
{{- define "mysql-group.hookLifetime" -}}
{{- if not (include "shared.hasCluster" .) }}ttlSecondsAfterFinished: 3600{{ end -}}
{{- end -}}

{{/* Repeats a Job whose pod was evicted or could not reach the API server, but not one whose command has failed. Takes the root. */}}
{{- define "mysql-group.retries" -}}
backoffLimit: 2
{{- if semverCompare ">=1.26.0-0" .Capabilities.KubeVersion.Version }}
podFailurePolicy:
  rules:
    - action: FailJob
      onExitCodes: {operator: In, values: [1, 2, 3, 4, 5, 6, 64]}
{{- end }}
{{- end -}}

{{/* The Job's identity and network access. The caller adds the Role. */}}
{{- define "mysql-group.jobAccess" -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "mysql-group.jobMetadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "mysql-group.jobMetadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "mysql-group.jobName" . | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "mysql-group.jobName" . | quote }}
    namespace: {{ .root.Release.Namespace | quote }}
{{- if include "mysql-group.hasPolicies" .root }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "mysql-group.jobMetadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "mysql-group.jobSelector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress: [{}]
{{- end }}
{{- end -}}

{{/* The pod template. Also takes `args`, and optionally the sources of a projected volume as `files`, and with them `sqlSecret`. */}}
{{- define "mysql-group.jobPod" -}}
{{- $values := .root.Values -}}
metadata:
  labels: {{- include "mysql-group.jobSelector" . | nindent 4 }}
spec:
  serviceAccountName: {{ include "mysql-group.jobName" . | quote }}
  restartPolicy: Never
  enableServiceLinks: false
  {{- with $values.imagePullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "mysql-group.podSecurityContext" (dict "root" .root "id" 65532) | nindent 4 }}
  containers:
    - name: {{ .verb }}
      image: {{ include "mysql-group.image" (dict "image" $values.sidecar.image "tag" .root.Chart.AppVersion) | quote }}
      imagePullPolicy: {{ $values.sidecar.image.pullPolicy | quote }}
      command: [/usr/bin/kubectl-bloodraven, {{ .verb }}, {{ include "mysql-group.group" .root | quote }}]
      args: {{- concat .args ((get $values .verb | default dict).extraArgs | default list) | toYaml | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 20m, memory: 32Mi}
        limits: {memory: 512Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
  {{- with .files }}
      volumeMounts:
        - {name: files, mountPath: /etc/bloodraven, readOnly: true}
        {{- if $.sqlSecret }}
        - {name: sql, mountPath: /etc/bloodraven-sql, readOnly: true}
        {{- end }}
  volumes:
    {{- with $.sqlSecret }}
    # Optional, so that a missing Secret fails the Job instead of leaving its pod pending.
    - name: sql
      secret: {secretName: {{ . | quote }}, defaultMode: 0440, optional: true}
    {{- end }}
    - name: files
      projected:
        defaultMode: 0440
        sources: {{- toYaml . | nindent 10 }}
  {{- end }}
  {{- $peers := include "mysql-group.jobSelector" . | fromYaml }}
  {{- include "mysql-group.scheduling" (dict "root" .root "site" (dict) "own" (pick $values "nodeSelector" "tolerations") "peers" $peers "defaults" true) | nindent 2 }}
{{- end -}}

{{/* A Job that logs in to the servers, as JSON. Takes `args` and `files` in addition, and the `user` with its password's `secret` and `key`. */}}
{{- define "mysql-group.loginJob" -}}
{{- $password := dict "name" .secret "items" (list (dict "key" .key "path" "password")) }}
{{- $ca := dict "name" (printf "%s-%s-mysql" (include "mysql-group.fullname" .root) (first .root.Values.sites).name) "items" (list (dict "key" "ca.crt" "path" "ca.crt")) }}
{{- $args := list (printf "--user=%s" .user) "--password-file=/etc/bloodraven/password" "--ssl-mode=verify-identity" "--ssl-ca=/etc/bloodraven/ca.crt" }}
{{- dict "verb" .verb "args" (concat .args $args) "files" (concat (list (dict "secret" $password) (dict "secret" $ca)) .files) | toJson }}
{{- end -}}

{{/* One that logs in to the primary as root, which may do so only from the server's own pod. Another account would need a rollout before its first use. */}}
{{- define "mysql-group.rootJob" -}}
{{- $login := dict "user" "root" "secret" (include "mysql-group.accountsSecret" .root) "key" "root-password" -}}
{{- include "mysql-group.loginJob" (merge (dict "root" .root "verb" .verb "args" (append .args "--port-forward") "files" .files) $login) -}}
{{- end -}}

{{/* The Role of such a Job. The caller may append rules. */}}
{{- define "mysql-group.rootJobRole" -}}
{{- $fullname := include "mysql-group.fullname" .root -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "mysql-group.jobMetadata" . | nindent 2 }}
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    resourceNames: [{{ include "mysql-group.group" .root | quote }}]
    verbs: [get]
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - apiGroups: [""]
    resources: [services]
    resourceNames:
      {{- range .root.Values.sites }}
      - "{{ $fullname }}-{{ .name }}"
      {{- end }}
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      {{- range .root.Values.sites }}
      - "{{ $fullname }}-{{ .name }}-0"
      {{- end }}
    verbs: [get, create]
{{- end -}}

{{/* The spec of such a Job as a hook. */}}
{{- define "mysql-group.rootJobSpec" -}}
spec:
  # For a pod that is evicted. The command itself follows a failover.
  {{- include "mysql-group.retries" .root | nindent 2 }}
  template: {{- include "mysql-group.jobPod" . | nindent 4 }}
{{- end -}}
