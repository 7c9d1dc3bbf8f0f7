{{/* The Jobs that run a command of the kubectl plugin. Each template takes a dict of `root` and `verb`. */}}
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
      args: {{- concat .args ((get $values .verb).extraArgs | default list) | toYaml | nindent 8 }}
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
