{{- $ := . -}}
{{- $fullname := include "bloodraven.fullname" . -}}
{{- $selector := include "bloodraven.selector" . -}}
{{- $busCa := include "bloodraven.busCaSecret" . -}}
{{- $checksum := (include (print $.Template.BasePath "/config.yaml") $ | fromYaml).data | toJson | sha256sum -}}
{{- range $name, $uses := include "bloodraven.programs" . | fromYaml }}
{{- $own := index $.Values.programs $name | default dict }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "{{ $fullname }}-{{ $name }}"
  labels:
    {{- include "bloodraven.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $name | quote }}
spec:
  replicas: {{ $own.replicas | default $.Values.replicas | default (include "bloodraven.isSmall" $ | empty | ternary 2 1) | int64 }}
  {{- if eq $.Values.antiAffinity "required" }}
  # With as many nodes as replicas, a new pod can only be scheduled after an old one is gone.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      app.kubernetes.io/component: {{ $name | quote }}
  template:
    metadata:
      labels:
        {{- include "bloodraven.labels" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $name | quote }}
        app.kubernetes.io/part-of: bloodraven-controllers
        {{- with $.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ $checksum | quote }}
        {{- with $.Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: "{{ $fullname }}-{{ $name }}"
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $.Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      # Service link variables would be mistaken for configuration.
      enableServiceLinks: false
      securityContext:
        {{- include "bloodraven.podSecurityContext" (dict "root" $ "id" 65532) | nindent 8 }}
      containers:
        - name: {{ $name | quote }}
          image: {{ include "bloodraven.image" (dict "image" $.Values.image "tag" $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy | quote }}
          command: ["/usr/bin/bloodraven-{{ $name }}"]
          args:
            - "--config=/etc/bloodraven/config/{{ $name }}.toml"
            {{- range $key, $value := merge (dict) ($own.settings | default dict) $.Values.settings }}
            - {{ printf "--set=%s=%s" $key (include "bloodraven.scalar" $value) | quote }}
            {{- end }}
          ports:
            - name: admin
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{- toYaml (merge (dict) ($own.resources | default dict) $.Values.resources) | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/bloodraven/config
              readOnly: true
            {{- if include "bloodraven.busSecret" $ }}
            - name: bus
              mountPath: /etc/bloodraven/bus
              readOnly: true
            {{- end }}
            {{- if $busCa }}
            - name: bus-ca
              mountPath: /etc/bloodraven/bus-ca
              readOnly: true
            {{- end }}
            {{- if $uses.mysql }}
            - name: mysql
              mountPath: /etc/bloodraven/mysql
              readOnly: true
            {{- if hasPrefix "verify-" $.Values.mysql.tls.mode }}
            - name: mysql-ca
              mountPath: /etc/bloodraven/mysql-ca
              readOnly: true
            {{- end }}
            {{- if $.Values.mysql.tls.clientSecret }}
            - name: mysql-client
              mountPath: /etc/bloodraven/mysql-client
              readOnly: true
            {{- end }}
            {{- end }}
            {{- if $uses.sidecars }}
            - name: sidecars
              mountPath: /etc/bloodraven/sidecars
              readOnly: true
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $fullname | quote }}
            items:
              - key: "{{ $name }}.toml"
                path: "{{ $name }}.toml"
        {{- with include "bloodraven.busSecret" $ }}
        - name: bus
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
            items:
              - key: {{ empty (include "bloodraven.sharedBusUser" $) | ternary $name "password" | quote }}
                path: password
        {{- end }}
        {{- with $busCa }}
        - name: bus-ca
          secret:
            secretName: {{ . | quote }}
            items:
              - key: ca.crt
                path: ca.crt
        {{- end }}
        {{- if $uses.mysql }}
        - name: mysql
          secret:
            secretName: {{ include "bloodraven.mysqlSecret" $ | quote }}
            defaultMode: 0440
            items:
              - key: password
                path: password
              {{- if $uses.replication }}
              - key: replication-password
                path: replication-password
              {{- end }}
        {{- if hasPrefix "verify-" $.Values.mysql.tls.mode }}
        - name: mysql-ca
          secret:
            {{- if $.Values.mysql.tls.caSecret }}
            secretName: {{ $.Values.mysql.tls.caSecret | quote }}
            items:
              - key: ca.crt
                path: ca.crt
            {{- else }}
            # Mount only the CA certificate, not its signing key.
            secretName: "{{ $fullname }}-mysql-authority"
            items:
              - key: tls.crt
                path: ca.crt
            {{- end }}
        {{- end }}
        {{- with $.Values.mysql.tls.clientSecret }}
        - name: mysql-client
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
            items:
              - key: tls.crt
                path: tls.crt
              - key: tls.key
                path: tls.key
        {{- end }}
        {{- end }}
        {{- if $uses.sidecars }}
        - name: sidecars
          secret:
            secretName: {{ include "bloodraven.controllersSecret" $ | quote }}
            defaultMode: 0440
        {{- end }}
      {{- $peers := set (fromYaml $selector) "app.kubernetes.io/component" $name }}
      {{- /* During a rolling update, the pods that are about to stop must not count toward a zone. */}}
      {{- $revision := ternary (list "pod-template-hash") (list) (semverCompare ">=1.27.0-0" $.Capabilities.KubeVersion.Version) }}
      {{- include "bloodraven.scheduling" (dict "root" $ "own" $.Values "peers" $peers "hosts" ($.Values.antiAffinity | default "preferred") "matchLabelKeys" $revision) | nindent 6 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "{{ $fullname }}-{{ $name }}"
  labels: {{- include "bloodraven.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  {{- if semverCompare ">=1.27.0-0" $.Capabilities.KubeVersion.Version }}
  # A controller that is not ready has no work that a node drain could interrupt.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      app.kubernetes.io/component: {{ $name | quote }}
{{- end }}
