{{- if (.Values.backup).enabled }}
{{- $own := .Values.backup }}
{{- include "mysql-group.checkBackup" $own }}
{{- $group := include "mysql-group.group" . }}
{{- $name := include "mysql-group.archiver" . }}
{{- $selector := set (include "mysql-group.backupSelector" . | fromYaml) "app.kubernetes.io/component" "archiver" }}
{{- $labels := merge (dict) $selector (include "mysql-group.labels" . | fromYaml) }}
{{- $metadata := dict "name" $name "labels" $labels | toYaml }}
{{- range $account := list $name (include "mysql-group.workerAccount" .) | uniq }}
{{- $metadata := dict "name" $account "labels" $labels | toYaml }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata | nindent 2 }}
  {{- with $own.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
{{- /* The permissions of k8s/rbac/backup.yaml, restricted to this group. The names of Jobs and holds are not known. */}}
{{- range splitList "\n---\n" (include "mysql-group.file" (dict "root" $ "path" "files/backup-rights.yaml")) }}
{{- range (fromYaml .).rules }}
  {{- if has "shipstream.io" .apiGroups }}{{ $_ := set . "resourceNames" (list $group) }}{{ end }}
  {{- if or (eq $account $name) (not (has "batch" .apiGroups)) }}{{ list . | toYaml | nindent 2 }}{{ end }}
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $account | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ $account | quote }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
---
# A drain waits for a restore. Its next pod would rebuild the copy while the group has no writer.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata | nindent 2 }}
spec:
  maxUnavailable: 0
  {{- if semverCompare ">=1.27.0-0" $.Capabilities.KubeVersion.Version }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{- include "mysql-group.backupSelector" . | nindent 6 }}
      bloodraven.shipstream.io/operation: restore
---
apiVersion: v1
kind: ConfigMap
metadata: {{- $metadata | nindent 2 }}
data:
  backup.toml: |
    {{- include "mysql-group.backupConfig" . | nindent 4 }}
  job.json: |
    {{- include "mysql-group.backupJob" . | fromYaml | toPrettyJson | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata | nindent 2 }}
spec:
  # An archive has one writer.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template: {{- include "mysql-group.backupPod" (dict "root" . "component" "archiver") | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata: {{- $metadata | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - {name: metrics, port: 8080, targetPort: metrics}
{{- if include "mysql-group.hasPolicies" . }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "mysql-group.backupSelector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # In a restore, the sites clone the Job's scratch server.
    - ports: [{port: 3306}]
      from:
        - podSelector:
            matchLabels: {{- include "mysql-group.selector" . | nindent 14 }}
    - ports: [{port: 8080}]
      {{- with (.Values.networkPolicies).metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
  egress: [{}]
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name | quote }}
  labels: {{- merge (dict) (.Values.serviceMonitor.labels | default dict) $labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval | quote }}
      honorLabels: true
      # Lets MysqlArchiverDown name the group of an archiver that has never started.
      relabelings:
        - {action: replace, targetLabel: group, replacement: {{ $group | quote }}}
{{- end }}
{{- end }}
