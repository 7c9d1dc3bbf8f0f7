{{- $fullname := include "mysql-group.fullname" . -}}
{{- $selector := include "mysql-group.selector" . -}}
{{- $labels := include "mysql-group.labels" . -}}
# The Service for writes. Only the publisher's label selects the pod, so a busy primary that fails a readiness probe
# keeps receiving traffic.
apiVersion: v1
kind: Service
metadata:
  name: "{{ $fullname }}-primary"
  labels: {{- $labels | nindent 4 }}
{{- include "mysql-group.serviceOptions" (.Values.services).primary }}
  publishNotReadyAddresses: true
  selector:
    {{- $selector | nindent 4 }}
    shipstream.io/role: primary
  ports:
    - {name: mysql, port: 3306, targetPort: mysql}
---
# The Service for reads that tolerate some replication lag.
apiVersion: v1
kind: Service
metadata:
  name: "{{ $fullname }}-replicas"
  labels: {{- $labels | nindent 4 }}
{{- include "mysql-group.serviceOptions" (.Values.services).replicas }}
  selector:
    {{- $selector | nindent 4 }}
    {{- if eq (len .Values.sites) 1 }}
    # An application keeps its configuration for a group of one site.
    shipstream.io/role: primary
    {{- else }}
    shipstream.io/role: replica
    shipstream.io/healthy: "yes"
    {{- end }}
  ports:
    - {name: mysql, port: 3306, targetPort: mysql}
{{- range .Values.sites }}
---
# Controllers, other sites' sidecars and replicas reach the site through this Service, even when it is not ready.
apiVersion: v1
kind: Service
metadata:
  name: "{{ $fullname }}-{{ .name }}"
  labels:
    {{- $labels | nindent 4 }}
    shipstream.io/site: {{ .name | quote }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- $selector | nindent 4 }}
    shipstream.io/site: {{ .name | quote }}
  ports:
    - {name: mysql, port: 3306, targetPort: mysql}
    - {name: admin, port: 33062, targetPort: admin}
    # Numeric, because before Kubernetes 1.33 EndpointSlices do not resolve the named ports of an init container.
    - {name: sidecar, port: 8443, targetPort: 8443}
    - {name: metrics, port: 8080, targetPort: 8080}
    {{- if ($.Values.exporter).enabled }}
    - {name: exporter, port: 9104, targetPort: exporter}
    {{- end }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $fullname | quote }}
  labels:
    {{- $labels | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
    matchExpressions:
      - {key: shipstream.io/site, operator: Exists}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval | quote }}
      relabelings:
        - {targetLabel: group, replacement: {{ include "mysql-group.group" . | quote }}}
        - {targetLabel: site, sourceLabels: [__meta_kubernetes_service_label_shipstream_io_site]}
    {{- if (.Values.exporter).enabled }}
    - port: exporter
      interval: {{ .Values.serviceMonitor.interval | quote }}
    {{- end }}
{{- end }}
