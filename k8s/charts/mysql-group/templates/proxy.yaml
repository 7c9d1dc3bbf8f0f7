{{- if (.Values.proxy).enabled }}
{{- $own := .Values.proxy }}
{{- if not (and $own.replicas $own.terminationGracePeriodSeconds) }}
{{- fail "proxy: its default values are missing, because --reuse-values keeps those of an older chart. Use --reset-then-reuse-values" }}
{{- end }}
{{- $group := include "mysql-group.group" . }}
{{- $name := printf "%s-proxy" (include "mysql-group.fullname" .) }}
{{- $selector := dict "app.kubernetes.io/name" "bloodraven-proxy" "app.kubernetes.io/instance" $group }}
{{- $labels := merge (dict) $selector (include "mysql-group.labels" . | fromYaml) }}
{{- $metadata := dict "name" $name "labels" $labels | toYaml }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
{{- /* The permissions of k8s/rbac/proxy.yaml, restricted to this group. */}}
{{- range splitList "\n---\n" (include "mysql-group.file" (dict "root" . "path" "files/proxy-rights.yaml")) }}
{{- range (fromYaml .).rules }}
  {{- list (merge (dict "resourceNames" (list $group)) .) | toYaml | nindent 2 }}
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ $name | quote }}
    namespace: {{ .Release.Namespace | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata | nindent 2 }}
spec:
  replicas: {{ int64 $own.replicas }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (dict) $selector ($own.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with $own.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name | quote }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int64 $own.terminationGracePeriodSeconds }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $own.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        {{- include "mysql-group.podSecurityContext" (dict "root" . "id" 65532) | nindent 8 }}
      containers:
        - name: proxy
          image: {{ include "mysql-group.image" (dict "image" .Values.sidecar.image "tag" .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.sidecar.image.pullPolicy | quote }}
          command: [/usr/bin/bloodraven-proxy]
          args:
            - "--set=kubernetes.namespace={{ .Release.Namespace }}"
            - "--set=proxy.group={{ $group }}"
            - --set=proxy.cert-file=/etc/bloodraven/tls/tls.crt
            - --set=proxy.key-file=/etc/bloodraven/tls/tls.key
            - --set=mysql.user=bloodraven_proxy
            - --set=mysql.password-file=/etc/bloodraven/account/password
            - --set=mysql.tls.mode=verify-identity
            - --set=mysql.tls.ca-file=/etc/bloodraven/tls/ca.crt
            - "--set=mysql.allowed-hosts=*.{{ .Release.Namespace }}.svc"
            - --set=shutdown-grace={{ sub $own.terminationGracePeriodSeconds 5 }}s
            {{- range $key, $value := $own.settings }}
            - {{ printf "--set=%s=%s" $key (include "mysql-group.scalar" $value) | quote }}
            {{- end }}
          ports:
            - {name: mysql, containerPort: 3306}
            - {name: metrics, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          resources: {{- toYaml $own.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: account, mountPath: /etc/bloodraven/account, readOnly: true}
            - {name: certificate, mountPath: /etc/bloodraven/tls, readOnly: true}
      volumes:
        - name: account
          secret:
            secretName: {{ include "mysql-group.accountsSecret" . | quote }}
            defaultMode: 0440
            items:
              - {key: proxy-password, path: password}
        - name: certificate
          secret: {secretName: "{{ $name }}-mysql", defaultMode: 0440}
      {{- include "mysql-group.scheduling" (dict "root" . "site" (dict) "own" $own "peers" $selector "defaults" true) | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata: {{- $metadata | nindent 2 }}
{{- include "mysql-group.serviceOptions" (.Values.services).proxy }}
  # A proxy can only let a nested connection finish if it also has the outer one.
  sessionAffinity: ClientIP
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - {name: mysql, port: 3306, targetPort: mysql}
{{- if ne (((.Values.services).proxy).type | default "ClusterIP") "ClusterIP" }}
---
# The metrics must not be published outside the cluster.
apiVersion: v1
kind: Service
metadata: {{- dict "name" (printf "%s-metrics" $name) "labels" $labels | toYaml | nindent 2 }}
spec:
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
{{- end }}
    - {name: metrics, port: 8080, targetPort: metrics}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
{{- if include "mysql-group.hasPolicies" . }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 3306}]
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
      relabelings:
        - {targetLabel: group, replacement: {{ include "mysql-group.group" . | quote }}}
{{- end }}
{{- end }}
