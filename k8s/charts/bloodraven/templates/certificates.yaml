{{- /* With cert-manager. Otherwise see secrets.yaml. */ -}}
{{- $fullname := include "bloodraven.fullname" . -}}
{{- $labels := include "bloodraven.labels" . -}}
{{- $authorities := include "bloodraven.authorities" . | fromYaml -}}
{{- if .Values.certificates.certManager }}
{{- if $authorities }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: "{{ $fullname }}-self-signed"
  labels: {{- $labels | nindent 4 }}
spec:
  selfSigned: {}
{{- end }}
{{- range keys $authorities | sortAlpha }}
{{- /*
Keep a CA that Helm created: cert-manager would replace its key, and the controllers would no longer trust the
server certificates.
*/}}
{{- $found := lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $fullname .) }}
{{- if or (not $found) (dig "metadata" "annotations" "cert-manager.io/certificate-name" "" $found) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: "{{ $fullname }}-{{ . }}"
  labels: {{- $labels | nindent 4 }}
spec:
  secretName: "{{ $fullname }}-{{ . }}"
  commonName: "{{ $fullname }}-{{ . }}"
  isCA: true
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
    # Keep the key on renewal, so that certificates signed by this CA stay valid.
    rotationPolicy: Never
  issuerRef:
    name: "{{ $fullname }}-self-signed"
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: "{{ $fullname }}-{{ . }}"
  labels: {{- $labels | nindent 4 }}
spec:
  ca:
    secretName: "{{ $fullname }}-{{ . }}"
{{- end }}
{{- range $authority, $leaf := $authorities }}
{{- if $leaf }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: "{{ $fullname }}-{{ $leaf.name }}"
  labels: {{- $labels | nindent 4 }}
spec:
  secretName: "{{ $fullname }}-{{ $leaf.name }}"
  dnsNames: {{ toJson $leaf.hosts }}
  usages: [digital signature, server auth, client auth]
  duration: {{ $leaf.duration }}
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  issuerRef:
    name: "{{ $fullname }}-{{ $authority }}"
{{- end }}
{{- end }}
{{- end }}
