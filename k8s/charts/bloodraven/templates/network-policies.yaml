{{- if include "bloodraven.hasPolicies" . }}
{{- /*
Egress is never restricted: the write lease needs the API server and the sidecars at every site. It is allowed
explicitly for namespaces with a default-deny policy.
*/ -}}
{{- $selector := include "bloodraven.selector" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "bloodraven.fullname" . | quote }}
  labels: {{- include "bloodraven.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $selector | nindent 6 }}
      app.kubernetes.io/part-of: bloodraven-controllers
  policyTypes: [Ingress, Egress]
  egress: [{}]
  ingress:
    - ports:
        - port: admin
      {{- with .Values.networkPolicies.metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- if .Values.nats.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "bloodraven.natsName" . | quote }}
  labels: {{- include "bloodraven.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $selector | nindent 6 }}
      app.kubernetes.io/component: nats
  policyTypes: [Ingress, Egress]
  egress: [{}]
  ingress:
    - ports:
        - port: client
      from:
        - podSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
              app.kubernetes.io/part-of: bloodraven-controllers
        {{- with .Values.networkPolicies.busFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    - ports:
        - port: cluster
      from:
        - podSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
              app.kubernetes.io/component: nats
    - ports:
        - port: monitor
      {{- with .Values.networkPolicies.metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
