{{- /* With cert-manager. Otherwise see secrets.yaml. */ -}}
{{- if .Values.certificates.certManager }}
{{- $fullname := include "mysql-group.fullname" . }}
{{- $labels := include "mysql-group.labels" . }}
{{- $ownName := printf "%s-authority" $fullname }}
{{- if (include "mysql-group.isolation" . | fromYaml).certificates }}
{{- if not (include "mysql-group.generatesAuthority" .) }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: "{{ $fullname }}-self-signed"
  labels: {{- $labels | nindent 4 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $ownName | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  secretName: {{ $ownName | quote }}
  commonName: {{ $ownName | quote }}
  isCA: true
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef:
    name: "{{ $fullname }}-self-signed"
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $ownName | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  ca:
    secretName: {{ $ownName | quote }}
{{- end }}
{{- range include "mysql-group.certificates" . | fromJsonArray }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .name | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  secretName: {{ .name | quote }}
  {{- with .labels }}
  secretTemplate:
    labels: {{ toJson . }}
  {{- end }}
  dnsNames: {{- toYaml .hosts | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  {{- if hasSuffix "-mysql" .name }}
  # mysqld only reads its certificate at startup.
  duration: 87600h
  {{- else }}
  duration: 2160h
  {{- end }}
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  issuerRef:
    name: {{ .signer.name | quote }}
{{- end }}
{{- end }}
