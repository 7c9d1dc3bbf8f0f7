{{/* Not named mysql-<group>-…, which could be a site's Service. */}}
{{- define "mysql-group.archiver" -}}
archiver-{{ include "mysql-group.group" . }}
{{- end -}}

{{/* The ServiceAccount of the Jobs. A platform's trust names the archiver's, so with workload identity another one is a choice. */}}
{{- define "mysql-group.workerAccount" -}}
{{- if and .Values.backup.workloadIdentity (not .Values.backup.jobs.ownIdentity) -}}
{{ include "mysql-group.archiver" . }}
{{- else -}}
backup-worker-{{ include "mysql-group.group" . }}
{{- end -}}
{{- end -}}

{{/* Selects the archiver and the pods of its Jobs. The label `component` tells them apart. */}}
{{- define "mysql-group.backupSelector" -}}
app.kubernetes.io/name: bloodraven-archiver
app.kubernetes.io/instance: {{ include "mysql-group.group" . | quote }}
{{- end -}}

{{/* Rejects values with which the archiver would not start, or would lose the archive. Takes the value `backup`. */}}
{{- define "mysql-group.checkBackup" -}}
{{- if not (and (hasKey . "schedule") (hasKey . "verificationSchedule") (.jobs).ttlSecondsAfterFinished) -}}
{{- fail "backup: its default values are missing, because --reuse-values keeps those of an older chart. Use --reset-then-reuse-values" -}}
{{- end -}}
{{- if not .url -}}
{{- fail "backup.url is required, such as s3://bucket/prefix" -}}
{{- end -}}
{{- if not .keySecret -}}
{{- fail "backup.keySecret is required. The chart does not generate the key, because it must outlive the namespace; see backup.keySecret in values.yaml" -}}
{{- end -}}
{{- if hasPrefix "file://" .url -}}
{{- if not (and .existingClaim (hasPrefix "/backups/" (trimPrefix "file://" .url | clean))) -}}
{{- fail "backup.url: a directory must be on a volume; set backup.existingClaim, and use file:///backups/<directory>" -}}
{{- end -}}
{{- else if not (or .credentialsSecret .workloadIdentity .extraEnv) -}}
{{- fail "backup.url needs credentials; set backup.credentialsSecret or backup.workloadIdentity" -}}
{{- end -}}
{{- if and (.jobs.storage).className (not .jobs.storage.size) -}}
{{- fail "backup.jobs.storage.className has no effect without backup.jobs.storage.size" -}}
{{- end -}}
{{- if hasKey (.podLabels | default dict) "app.kubernetes.io/component" -}}
{{- fail "backup.podLabels: the label app.kubernetes.io/component is reserved, because it tells the archiver from its Jobs; use another key" -}}
{{- end -}}
{{- end -}}

{{/* The configuration of the archiver and its Jobs. A JSON string or list is also valid TOML. */}}
{{- define "mysql-group.backupConfig" -}}
{{- $own := .Values.backup -}}
[kubernetes]
namespace = {{ .Release.Namespace | toJson }}

[mysql]
user = {{ .Values.controllers.mysqlUser | toJson }}
password-file = "/etc/bloodraven/mysql/password"
replication-user = {{ .Values.controllers.replicationUser | toJson }}
replication-password-file = "/etc/bloodraven/mysql/replication-password"
allowed-hosts = ["*.{{ .Release.Namespace }}.svc"]

[mysql.tls]
mode = "verify-identity"
ca-file = "/etc/bloodraven/mysql-ca/ca.crt"

[backup]
group = {{ include "mysql-group.group" . | toJson }}
key-file = "/etc/bloodraven/key"
job-template-file = "/etc/bloodraven/job.json"
{{- if not (kindIs "invalid" $own.retentionDays) }}
retention-days = {{ int64 $own.retentionDays }}
{{- end }}
site-volume-bytes = {{ include "mysql-group.bytes" .Values.mysql.storage.size }}
{{- if (.Values.encryption).keySecret }}
keyring-dir = "/run/keyring"
{{- end }}
{{- if not ($own.jobs.storage).size }}
{{- /* The kubelet evicts pods at 10 %. */}}
keep-free-percent = 12
{{- end }}
{{- with (($own.jobs.resources).limits).memory | default (($own.jobs.resources).requests).memory }}
scratch-memory-bytes = {{ include "mysql-group.bytes" (include "mysql-group.scalar" .) }}
{{- end }}
{{- range $key, $value := merge (pick $own "url" "endpoint" "region" "workloadIdentity" "acceptDamaged") (pick $own.jobs "mysqldOptions") }}
{{- if $value }}
{{ kebabcase $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- if $own.caSecret }}
ca-file = "/etc/bloodraven/bucket-ca/ca.crt"
{{- end }}
{{- end -}}

{{/* The pod template of the archiver or of its Jobs. Takes a dict of `root` and `component`: archiver or worker. */}}
{{- define "mysql-group.backupPod" -}}
{{- $values := .root.Values -}}
{{- $own := $values.backup -}}
{{- $isWorker := eq .component "worker" -}}
{{- $image := include "mysql-group.image" (dict "image" $values.sidecar.image "tag" .root.Chart.AppVersion) -}}
{{- $selector := set (include "mysql-group.backupSelector" .root | fromYaml) "app.kubernetes.io/component" .component -}}
{{- $restricted := "{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}" -}}
metadata:
  labels: {{- merge (dict) $selector ($own.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    checksum/config: {{ include "mysql-group.backupConfig" .root | sha256sum | quote }}
    {{- with $own.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  serviceAccountName: {{ include (ternary "mysql-group.workerAccount" "mysql-group.archiver" $isWorker) .root | quote }}
  enableServiceLinks: false
  {{- with $values.imagePullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $own.priorityClassName }}
  priorityClassName: {{ . | quote }}
  {{- end }}
  {{- /* Both run as one user, because they share the files of a directory archive. */}}
  securityContext:
    {{- include "mysql-group.podSecurityContext" (dict "root" .root "id" $values.mysql.uid) | nindent 4 }}
    fsGroupChangePolicy: OnRootMismatch
  {{- if $isWorker }}
  {{- /* A restarted container keeps its volume, and with it the progress of a restore. */}}
  restartPolicy: OnFailure
  initContainers:
    - name: copy-to
      image: {{ $image | quote }}
      imagePullPolicy: {{ $values.sidecar.image.pullPolicy | quote }}
      command: [/usr/bin/bloodraven-backup, copy-to, /opt/bloodraven/bloodraven-backup]
      resources: {{- toYaml $own.resources | nindent 8 }}
      securityContext: {{ $restricted }}
      volumeMounts:
        - {name: program, mountPath: /opt/bloodraven}
  {{- end }}
  containers:
    - name: {{ .component }}
      {{- if $isWorker }}
      image: {{ include "mysql-group.image" (dict "image" $values.mysql.image) | quote }}
      imagePullPolicy: {{ $values.mysql.image.pullPolicy | quote }}
      command: [/opt/bloodraven/bloodraven-backup]
      ports:
        - {name: donor, containerPort: 3306}
      resources: {{- toYaml $own.jobs.resources | nindent 8 }}
      {{- else }}
      image: {{ $image | quote }}
      imagePullPolicy: {{ $values.sidecar.image.pullPolicy | quote }}
      command: [/usr/bin/bloodraven-backup]
      ports:
        - {name: metrics, containerPort: 8080}
      readinessProbe:
        httpGet: {path: /readyz, port: metrics}
        timeoutSeconds: 3
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        timeoutSeconds: 3
        failureThreshold: 6
      resources: {{- toYaml $own.resources | nindent 8 }}
      {{- end }}
      {{- /* Variables instead of arguments, because the archiver replaces the arguments of a Job. */}}
      env:
        - {name: BLOODRAVEN_CONFIG, value: /etc/bloodraven/backup.toml}
        - {name: BLOODRAVEN_BACKUP__DONOR_HOST, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        {{- /* Replayed DDL uses the scratch server's system time zone. A duplicate would fail in a server-side apply. */}}
        {{- $variables := $own.extraEnv | default list }}
        {{- $zone := list }}
        {{- range $values.mysql.extraEnv }}{{ if eq .name "TZ" }}{{ $zone = list . }}{{ end }}{{ end }}
        {{- range $variables }}{{ if eq .name "TZ" }}{{ $zone = list }}{{ end }}{{ end }}
        {{- with concat $zone $variables }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $own.credentialsSecret }}
      envFrom:
        - secretRef: {name: {{ . | quote }}}
      {{- end }}
      securityContext: {{ $restricted }}
      volumeMounts:
        - {name: files, mountPath: /etc/bloodraven, readOnly: true}
        - {name: work, mountPath: /var/lib/bloodraven-backup}
        - {name: temporary, mountPath: /tmp}
        {{- if ($values.encryption).keySecret }}
        - {name: keyring, mountPath: /run/keyring}
        {{- end }}
        {{- if $isWorker }}
        - {name: program, mountPath: /opt/bloodraven, readOnly: true}
        {{- end }}
        {{- if $own.existingClaim }}
        - {name: archive, mountPath: /backups}
        {{- end }}
  volumes:
    - name: files
      projected:
        defaultMode: 0440
        sources:
          - configMap: {name: {{ include "mysql-group.archiver" .root | quote }}}
          - secret:
              name: {{ $own.keySecret | quote }}
              items: [{key: key, path: key}]
          - secret:
              name: {{ include "mysql-group.mysqlSecret" .root | quote }}
              items: [{key: password, path: mysql/password}, {key: replication-password, path: mysql/replication-password}]
          - secret:
              name: "{{ include "mysql-group.fullname" .root }}-{{ (first $values.sites).name }}-mysql"
              items: [{key: ca.crt, path: mysql-ca/ca.crt}]
          {{- with $own.caSecret }}
          - secret:
              name: {{ . | quote }}
              items: [{key: ca.crt, path: bucket-ca/ca.crt}]
          {{- end }}
    - name: work
      {{- if and $isWorker ($own.jobs.storage).size }}
      ephemeral:
        volumeClaimTemplate:
          spec:
            accessModes: [ReadWriteOnce]
            {{- with $own.jobs.storage.className }}
            storageClassName: {{ . | quote }}
            {{- end }}
            resources:
              requests: {storage: {{ $own.jobs.storage.size | quote }}}
      {{- else }}
      emptyDir: {}
      {{- end }}
    - {name: temporary, emptyDir: {}}
    {{- if ($values.encryption).keySecret }}
    - {name: keyring, emptyDir: {medium: Memory}}
    {{- end }}
    {{- if $isWorker }}
    - {name: program, emptyDir: {}}
    {{- end }}
    {{- with $own.existingClaim }}
    - {name: archive, persistentVolumeClaim: {claimName: {{ . | quote }}}}
    {{- end }}
  {{- /* Away from the servers, whose disk a Job would compete for, and whose loss the archive must survive. */}}
  {{- $servers := include "mysql-group.selector" .root | fromYaml }}
  {{- include "mysql-group.scheduling" (dict "root" .root "site" (dict) "own" $own "peers" $servers "defaults" true) | nindent 2 }}
{{- end -}}

{{/* The archiver adds the name and the arguments. */}}
{{- define "mysql-group.backupJob" -}}
apiVersion: batch/v1
kind: Job
metadata:
  labels: {{- include "mysql-group.backupSelector" . | nindent 4 }}
spec:
  {{- /* More than the worker's own limit, which ends the operation with a better message. */}}
  backoffLimit: 20
  ttlSecondsAfterFinished: {{ int64 .Values.backup.jobs.ttlSecondsAfterFinished }}
  template: {{- include "mysql-group.backupPod" (dict "root" . "component" "worker") | nindent 4 }}
{{- end -}}
