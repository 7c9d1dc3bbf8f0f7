{{- $fullname := include "bloodraven.fullname" . }}
{{- $labels := include "bloodraven.labels" . }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: "{{ $fullname }}-metrics"
  labels:
    {{- $labels | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  # Metrics matter most when a controller is not ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "bloodraven.selector" . | nindent 4 }}
    app.kubernetes.io/part-of: bloodraven-controllers
  ports:
    - {name: admin, port: 8080, targetPort: admin}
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
      {{- include "bloodraven.selector" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: admin
      interval: {{ .Values.serviceMonitor.interval | quote }}
      # Keep the namespace and group labels of the MySQL group instead of those of the scraped pod.
      honorLabels: true
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $fullname | quote }}
  labels:
    {{- $labels | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := include "bloodraven.file" (dict "root" . "path" "files/alerts.yaml") }}
  {{- range $default, $hours := dict "36" .Values.prometheusRule.maxBackupAgeHours "72" .Values.prometheusRule.maxVerificationAgeHours }}
  {{- $rules = replace (printf "> %s * 3600" $default) (printf "> %d" (mul ($hours | default $default) 3600)) $rules }}
  {{- end }}
  {{- with .Values.prometheusRule.runbookUrl }}
  {{- $rules | replace "k8s/runbook.md" . | nindent 2 }}
  {{- else }}
  {{- $rules | replace "runbook_url: k8s/runbook.md#" "runbook: kubectl bloodraven runbook " | nindent 2 }}
  {{- end }}
{{- end }}
{{- if .Values.grafanaDashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: "{{ $fullname }}-dashboard"
  labels:
    {{- $labels | nindent 4 }}
    {{- with .Values.grafanaDashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  bloodraven.json: |-
    {{- include "bloodraven.file" (dict "root" . "path" "files/dashboard.json") | nindent 4 }}
  bloodraven-mysql.json: |-
    {{- include "bloodraven.file" (dict "root" . "path" "files/mysql-dashboard.json") | nindent 4 }}
{{- end }}
