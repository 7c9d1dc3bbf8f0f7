{{- if .Values.cache.enabled }}
{{- $group := include "mysql-group.group" . -}}
{{- $fullname := include "mysql-group.fullname" . -}}
{{- $labels := include "mysql-group.labels" . -}}
{{- $dragonfly := ternary .Values.cache.dragonfly nil (eq (.Values.cache.engine | default "valkey") "dragonfly") -}}
{{- $image := .Values.cache.image -}}
{{- with $dragonfly -}}
{{- $image = .image -}}
{{- if lt (int .maxMemory) (mul 256 .threads) -}}
{{- fail (printf "cache.dragonfly.maxMemory: Dragonfly does not start with less than 256 MiB for each thread; set it to %d or more" (mul 256 .threads)) -}}
{{- end -}}
{{- end -}}
---
# The Service for the cache master.
apiVersion: v1
kind: Service
metadata:
  name: "cache-{{ $group }}"
  labels: {{- $labels | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: {{ $group | quote }}
    shipstream.io/dragonfly-role: master
    shipstream.io/dragonfly-traffic: enabled
  ports:
    - {name: cache, port: 6379, targetPort: cache}
---
# Node drains may evict only one cache at a time, so that a lost master has a replica to replace it.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "cache-{{ $group }}"
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: dragonfly
      app.kubernetes.io/instance: {{ $group | quote }}
{{- range .Values.sites }}
{{- $isRolling := include "mysql-group.rollsCache" (dict "root" $ "site" .name) }}
{{- include "mysql-group.checkStorage" (dict "root" $ "name" (printf "cache-%s-%s" $group .name) "storage" $.Values.cache.storage "key" "cache.storage") }}
---
apiVersion: v1
kind: Service
metadata:
  name: "cache-{{ $group }}-{{ .name }}"
  labels: {{- $labels | nindent 4 }}
spec:
  # Connections to a hung cache must time out. A refused connection would be taken as proof that it has exited.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: dragonfly
    app.kubernetes.io/instance: {{ $group | quote }}
    shipstream.io/site: {{ .name | quote }}
  ports:
    - {name: cache, port: 6379, targetPort: cache}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "cache-{{ $group }}-{{ .name }}"
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  # An upgrade must not restart all caches at once. `kubectl bloodraven rollout` restarts them in order.
  {{- if not $isRolling }}
  updateStrategy:
    type: OnDelete
    rollingUpdate: null
  {{- end }}
  serviceName: "cache-{{ $group }}-{{ .name }}"
  selector:
    matchLabels:
      app.kubernetes.io/name: dragonfly
      app.kubernetes.io/instance: {{ $group | quote }}
      shipstream.io/site: {{ .name | quote }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dragonfly
        app.kubernetes.io/instance: {{ $group | quote }}
        shipstream.io/site: {{ .name | quote }}
        {{- with $.Values.cache.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $.Values.cache.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with $dragonfly }}
      terminationGracePeriodSeconds: {{ int .terminationGracePeriodSeconds }}
      {{- end }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $.Values.cache.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        {{- include "mysql-group.podSecurityContext" (dict "root" $ "id" 999) | nindent 8 }}
      containers:
        - name: cache
          image: {{ include "mysql-group.image" (dict "image" $image) | quote }}
          imagePullPolicy: {{ $image.pullPolicy | quote }}
          {{- with $dragonfly }}
          args:
            - dragonfly
            - --logtostderr
            - --version_check=false
            - --primary_port_http_enabled=false
            # Without this flag, replicas copy a master that has restarted without its data.
            - --break_replication_on_master_restart=true
            # One snapshot, written at shutdown. The default name has a timestamp and would fill the volume.
            - --dir=/data
            - --dbfilename=dump
            # Must be equal on all sites, or every change of master needs a full synchronisation.
            - --proactor_threads={{ int .threads }}
            - --maxmemory={{ int .maxMemory }}mb
            {{- range .extraArgs }}
            - {{ . | quote }}
            {{- end }}
          {{- else }}
          # Data is persisted because a master that restarted empty would wipe its replicas. Valkey overwrites its
          # arguments after reading them, so the password does not appear in the process list.
          command: [valkey-server]
          args: [--port, "6379", --dir, /data, --appendonly, "yes", --protected-mode, "no", --repl-diskless-sync-delay, "0",
                 {{- /* At its limit it then refuses writes instead of being killed. The rest is for replication and for rewriting its files. */}}
                 {{- with and (not $isRolling) (($.Values.cache.resources).limits).memory }}
                 --maxmemory, "{{ div (mul 3 (include "mysql-group.bytes" (include "mysql-group.scalar" .))) 4 }}",
                 {{- end }}
                 --requirepass, $(PASSWORD), --primaryauth, $(PASSWORD)]
          {{- end }}
          env:
            {{- range ternary (list "PASSWORD") (list "DFLY_requirepass" "DFLY_masterauth") (empty $dragonfly) }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef: {name: {{ include "mysql-group.cacheSecret" $ | quote }}, key: password}
            {{- end }}
          ports:
            - {name: cache, containerPort: 6379}
          {{- if not $isRolling }}
          # Delays the shutdown while the server accepts writes, so that the controllers can move the master. The command changes nothing.
          lifecycle:
            preStop:
              exec:
                command:
                  - /bin/sh
                  - -c
                  - |
                    export REDISCLI_AUTH="${PASSWORD:-$DFLY_requirepass}"; cli=$(command -v valkey-cli || command -v redis-cli); n=0
                    while [ $((n += 1)) -le 40 ] && [ "$(timeout 3 "$cli" PERSIST bloodraven-prestop)" = 0 ]; do sleep 0.5; done
          {{- end }}
          readinessProbe:
            tcpSocket: {port: cache}
            periodSeconds: 5
          resources: {{- toYaml $.Values.cache.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
      {{- /* A cache that still has the RollingUpdate strategy gets no defaults, because a changed pod template would restart all caches at once. */}}
      {{- $peers := dict "app.kubernetes.io/name" "dragonfly" "app.kubernetes.io/instance" $group }}
      {{- with include "mysql-group.scheduling" (dict "root" $ "site" . "own" $.Values.cache "peers" $peers "defaults" (not $isRolling)) }}
      {{- . | nindent 6 }}
      {{- end }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Delete
    whenScaled: Retain
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.cache.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.cache.storage.size | quote }}
{{- end }}
{{- end }}
