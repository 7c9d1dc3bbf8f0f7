{{- if include "mysql-group.hasPolicies" . }}
{{- /*
Egress is not restricted: the write lease depends on the API server and on the sidecars at every site, which
may be anywhere.
*/ -}}
{{- $labels := include "mysql-group.labels" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "mysql-group.fullname" . | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "mysql-group.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Ports are numeric because some network plugins cannot resolve the named ports of an init container.
    - ports: [{port: 3306}{{ if not (include "mysql-group.isolation" . | fromYaml).accounts }}, {port: 33062}{{ end }}]
    - ports: [{port: 8443}, {port: 33062}]
      from:
        - podSelector:
            matchLabels:
              {{- include "mysql-group.selector" . | nindent 14 }}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.controllers.namespace | default .Release.Namespace | quote }}
          podSelector:
            matchLabels:
              app.kubernetes.io/part-of: bloodraven-controllers
        {{- with (.Values.networkPolicies).peersFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- if (.Values.backup).enabled }}
    - ports: [{port: 33062}]
      from:
        - podSelector:
            matchLabels:
              {{- include "mysql-group.backupSelector" . | nindent 14 }}
    {{- end }}
    {{- range .Values.extraContainers }}
    {{- range .ports }}
    - ports: [{port: {{ int .containerPort }}, protocol: {{ .protocol | default "TCP" }}}]
    {{- end }}
    {{- end }}
    - ports: [{port: 8080}{{ if (.Values.exporter).enabled }}, {port: 9104}{{ end }}]
      {{- with (.Values.networkPolicies).metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
  egress: [{}]
{{- if .Values.cache.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "{{ include "mysql-group.fullname" . }}-cache"
  labels: {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: dragonfly
      app.kubernetes.io/instance: {{ include "mysql-group.group" . | quote }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 6379}]
  egress: [{}]
{{- end }}
{{- end }}
