{{- /* The CA of NATS, and the CAs for the sidecars and MySQL servers of groups that have none of their own. */ -}}
{{- $fullname := include "bloodraven.fullname" . -}}
{{- $labels := include "bloodraven.labels" . -}}
{{- $authorities := list -}}
{{- /* The certificate that this chart needs from each CA. */ -}}
{{- $leaves := dict -}}
{{- if not .Values.certificates.existingSecret -}}
{{- $authorities = append $authorities "sidecar-authority" -}}
{{- $_ := set $leaves "sidecar-authority" (dict "name" "controllers" "hosts" (list "controller.bloodraven") "duration" "2160h") -}}
{{- end -}}
{{- if include "bloodraven.natsTls" . -}}
{{- $authorities = append $authorities "nats-authority" -}}
{{- /* NATS reads its certificate only at startup. localhost is for a forwarded port. */ -}}
{{- $service := printf "%s.%s.svc" (include "bloodraven.natsName" .) .Release.Namespace -}}
{{- $_ := set $leaves "nats-authority" (dict "name" "nats-tls" "hosts" (list $service (printf "*.%s" $service) "localhost") "duration" "87600h") -}}
{{- end -}}
{{- if not .Values.mysql.tls.caSecret }}{{ $authorities = append $authorities "mysql-authority" }}{{ end -}}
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
{{- range $authorities }}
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
{{- range $authority, $leaf := $leaves }}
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
{{- else }}
{{- range $authorities }}
{{- $name := printf "%s-%s" $fullname . }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" $.Release.Namespace $name) }}
{{- $authority := dict }}
{{- if and (get $data "tls.crt") (get $data "tls.key") }}
{{- $authority = dict "Cert" (get $data "tls.crt" | b64dec) "Key" (get $data "tls.key" | b64dec) }}
{{- else }}
{{- $made := genCA $name 3650 }}
{{- $authority = dict "Cert" $made.Cert "Key" $made.Key }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    # Existing certificates are signed by this CA.
    helm.sh/resource-policy: keep
data:
  tls.crt: {{ $authority.Cert | b64enc | quote }}
  tls.key: {{ $authority.Key | b64enc | quote }}
{{- with get $leaves . }}
{{- $own := printf "%s-%s" $fullname .name }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" $.Release.Namespace $own) }}
{{- $isCurrent := eq (get $data "ca.crt" | b64dec) $authority.Cert }}
{{- if not (and $isCurrent (get $data "tls.crt") (get $data "tls.key")) }}
{{- $signer := buildCustomCert ($authority.Cert | b64enc) ($authority.Key | b64enc) }}
{{- $made := genSignedCert "bloodraven" nil .hosts 3650 $signer }}
{{- $data = dict "tls.crt" ($made.Cert | b64enc) "tls.key" ($made.Key | b64enc) }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $own | quote }}
  labels: {{- $labels | nindent 4 }}
data:
  ca.crt: {{ $authority.Cert | b64enc | quote }}
  tls.crt: {{ get $data "tls.crt" | quote }}
  tls.key: {{ get $data "tls.key" | quote }}
{{- end }}
{{- end }}
{{- end }}
