{{- if .Values.nats.enabled }}
{{- $name := include "bloodraven.natsName" . }}
{{- $selector := include "bloodraven.selector" . }}
{{- $labels := include "bloodraven.labels" . }}
{{- $secret := include "bloodraven.busSecret" . }}
{{- $users := include "bloodraven.natsUsers" . | fromJsonArray }}
{{- /* Maps each variable in permissions.conf to the Secret key that it is read from. */}}
{{- $variables := dict "ROUTES_PASSWORD" "routes-password" }}
{{- range $users }}
{{- $_ := set $variables (printf "%s_PASSWORD" (ternary . (printf "bloodraven-%s" .) (hasSuffix "bloodraven" .) | replace "-" "_" | upper)) . }}
{{- end }}
{{- $tls := include "bloodraven.natsTls" . }}
{{- $isSmall := include "bloodraven.isSmall" . }}
{{- include "bloodraven.checkStorage" . }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
data:
  nats.conf: |
    server_name: $POD_NAME
    listen: 0.0.0.0:4222
    http: 0.0.0.0:8222
    # Every message is on disk before it is acknowledged.
    jetstream { store_dir: "/data", max_mem: 64MB, max_file: 900MB, sync_interval: always }
    {{- if $tls }}
    tls { cert_file: "/etc/nats-tls/tls.crt", key_file: "/etc/nats-tls/tls.key" }
    {{- end }}
    {{- if not $isSmall }}
    cluster {
      {{- if $tls }}
      tls { cert_file: "/etc/nats-tls/tls.crt", key_file: "/etc/nats-tls/tls.key", ca_file: "/etc/nats-tls/ca.crt" }
      {{- end }}
      name: "{{ $name }}"
      listen: 0.0.0.0:6222
      no_advertise: true
      authorization { user: "route", password: $ROUTES_PASSWORD }
      routes: $ROUTES
    }
    {{- end }}
    accounts {
      {{- include "bloodraven.file" (dict "root" . "path" "files/nats/permissions.conf") | replace "authorization {" "BLOODRAVEN {\n  jetstream: enabled" | nindent 6 }}
    }
---
# The servers must discover each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- $selector | nindent 4 }}
    app.kubernetes.io/component: nats
  ports:
    - {name: client, port: 4222}
    - {name: cluster, port: 6222}
    - {name: monitor, port: 8222}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "bloodraven.natsStatefulSet" . | quote }}
  labels:
    {{- $labels | nindent 4 }}
    app.kubernetes.io/component: nats
spec:
  replicas: {{ include "bloodraven.natsCount" . }}
  serviceName: {{ $name | quote }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      app.kubernetes.io/component: nats
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
        app.kubernetes.io/component: nats
        {{- with .Values.nats.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/accounts: {{ include "bloodraven.file" (dict "root" . "path" "files/nats/permissions.conf") | sha256sum | quote }}
        {{- with .Values.nats.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nats.priorityClassName | default .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        {{- include "bloodraven.podSecurityContext" (dict "root" $ "id" 65532) | nindent 8 }}
      containers:
        - name: nats
          image: {{ include "bloodraven.image" (dict "image" .Values.nats.image) | quote }}
          imagePullPolicy: {{ .Values.nats.image.pullPolicy | quote }}
          args: [--config, /etc/nats-config/nats.conf]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # NATS parses a variable as a configuration value. The quotes keep an all-digit password a string.
            {{- range $variable, $key := $variables }}
            - name: "SECRET_{{ $variable }}"
              valueFrom:
                secretKeyRef: {name: {{ $secret | quote }}, key: {{ $key | quote }}}
            - name: {{ $variable | quote }}
              value: "'$(SECRET_{{ $variable }})'"
            {{- end }}
            {{- if not $isSmall }}
            - name: ROUTES
              value: >-
                [{{ range $number := until 3 }}{{ if $number }}, {{ end }}"nats-route://route:$(SECRET_ROUTES_PASSWORD)@
                {{- $name }}-{{ $number }}.{{ $name }}.{{ $.Release.Namespace }}.svc:6222"{{ end }}]
            {{- end }}
          ports:
            - {name: client, containerPort: 4222}
            - {name: cluster, containerPort: 6222}
            - {name: monitor, containerPort: 8222}
          startupProbe:
            httpGet: {path: /healthz, port: monitor}
            periodSeconds: 2
            failureThreshold: 90
          livenessProbe:
            httpGet: {path: "/healthz?js-enabled-only=true", port: monitor}
            periodSeconds: 30
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: "/healthz?js-server-only=true", port: monitor}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.nats.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: config, mountPath: /etc/nats-config, readOnly: true}
            - {name: data, mountPath: /data}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/nats-tls, readOnly: true}
            {{- end }}
      volumes:
        {{- if $tls }}
        - name: tls
          secret: {secretName: "{{ $name }}-tls", defaultMode: 0440}
        {{- end }}
        - name: config
          configMap:
            name: {{ $name | quote }}
        {{- if not .Values.nats.storage.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
      {{- $peers := set (fromYaml $selector) "app.kubernetes.io/component" "nats" }}
      {{- include "bloodraven.scheduling" (dict "root" $ "own" .Values.nats "peers" $peers "hosts" "preferred") | nindent 6 }}
  {{- if .Values.nats.storage.enabled }}
  # Deleting the volumes loses only the history of past runs.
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
        {{- with .Values.nats.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.nats.storage.size | quote }}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      app.kubernetes.io/component: nats
{{- end }}
