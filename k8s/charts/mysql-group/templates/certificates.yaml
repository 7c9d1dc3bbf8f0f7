{{- /*
Two certificates per site: one for the sidecar and one for the MySQL server. The proxies share one. Either the group's own
CA signs them all, and one for the controllers, or the two CAs of the controllers' release do.
*/ -}}
{{- $group := include "mysql-group.group" . -}}
{{- $fullname := include "mysql-group.fullname" . -}}
{{- $labels := include "mysql-group.labels" . -}}
{{- $release := include "mysql-group.controllers" . -}}
{{- $space := .Values.controllers.namespace | default .Release.Namespace -}}
{{- $isConnected := .Capabilities.APIVersions.Has "shipstream.io/v1alpha1/MysqlFailoverGroup" -}}
{{- $isOwn := (include "mysql-group.isolation" . | fromYaml).certificates -}}
{{- $ownName := printf "%s-authority" $fullname -}}
{{- $own := dict -}}
{{- if $isOwn }}
{{- $found := lookup "v1" "Secret" .Release.Namespace $ownName }}
{{- /* Keep a CA that Helm created, because the running servers trust it. */}}
{{- if and .Values.certificates.certManager (or (not $found) (dig "metadata" "annotations" "cert-manager.io/certificate-name" "" $found)) }}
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
{{- else }}
{{- if $found }}
{{- $own = dict "Cert" (get $found.data "tls.crt" | b64dec) "Key" (get $found.data "tls.key" | b64dec) }}
{{- else }}
{{- $own = genCA $ownName 3650 }}
{{- end }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $ownName | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- if not .Values.mysql.storage.deleteWithRelease }}
  annotations:
    # Applications may trust this CA.
    helm.sh/resource-policy: keep
  {{- end }}
data:
  tls.crt: {{ $own.Cert | b64enc | quote }}
  tls.key: {{ $own.Key | b64enc | quote }}
{{- end }}
{{- if .Values.certificates.certManager }}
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
{{- end }}
{{- range $kind := list "sidecar" "mysql" }}
{{- $authorityName := ternary $ownName (printf "%s-%s-authority" $release $kind) $isOwn }}
{{- $authority := $own }}
{{- if not (or $isOwn $.Values.certificates.certManager) }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" $space $authorityName) }}
{{- if get $data "tls.key" }}
{{- $authority = dict "Cert" (get $data "tls.crt" | b64dec) "Key" (get $data "tls.key" | b64dec) }}
{{- else if $isConnected }}
{{- fail (printf "Secret %s not found in %s: install the bloodraven chart first, or set controllers.release to its release name" $authorityName $space) }}
{{- else }}
{{- /* Lookups are unavailable (`helm template`, `helm lint`), so render with a placeholder CA. */}}
{{- $made := genCA $authorityName 1 }}
{{- $authority = dict "Cert" $made.Cert "Key" $made.Key }}
{{- end }}
{{- end }}
{{- $owners := $.Values.sites }}
{{- if and (eq $kind "mysql") ($.Values.proxy).enabled }}
{{- $owners = append $owners (dict "name" "proxy" "services" (list "proxy")) }}
{{- end }}
{{- if and (eq $kind "sidecar") $isOwn }}
{{- $owners = append $owners (dict "name" "controllers" "isControllers" true) }}
{{- end }}
{{- range $site := $owners }}
{{- $name := printf "%s-%s-%s" $fullname $site.name $kind }}
{{- $hosts := list (printf "%s.%s.%s.sidecar.bloodraven" $site.name $group $.Release.Namespace) }}
{{- if $site.isControllers }}
{{- $name = printf "%s-controllers-tls" $fullname }}
{{- $hosts = list "controller.bloodraven" }}
{{- else if eq $kind "mysql" }}
{{- $hosts = list }}
{{- range $service := $site.services | default (list $site.name "primary" "replicas") }}
{{- range $end := list "" (printf ".%s" $.Release.Namespace) (printf ".%s.svc" $.Release.Namespace) (printf ".%s.svc.cluster.local" $.Release.Namespace) }}
{{- $hosts = append $hosts (printf "%s-%s%s" $fullname $service $end) }}
{{- end }}
{{- end }}
{{- end }}
---
{{- if $.Values.certificates.certManager }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  secretName: {{ $name | quote }}
  {{- if $site.isControllers }}
  secretTemplate:
    labels: {bloodraven.shipstream.io/credentials-for: {{ $group | quote }}}
  {{- end }}
  dnsNames: {{- toYaml $hosts | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  {{- if eq $kind "mysql" }}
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
    name: {{ $authorityName | quote }}
{{- else }}
{{- $data := dig "data" (dict) (lookup "v1" "Secret" $.Release.Namespace $name) }}
{{- if not (and (get $data "tls.key") (eq (get $data "ca.crt" | b64dec) $authority.Cert)) }}
{{- $signer := buildCustomCert ($authority.Cert | b64enc) ($authority.Key | b64enc) }}
{{- $made := genSignedCert "bloodraven" nil $hosts 3650 $signer }}
{{- $data = dict "tls.crt" ($made.Cert | b64enc) "tls.key" ($made.Key | b64enc) }}
{{- end }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
    {{- if $site.isControllers }}
    bloodraven.shipstream.io/credentials-for: {{ $group | quote }}
    {{- end }}
data:
  ca.crt: {{ $authority.Cert | b64enc | quote }}
  tls.crt: {{ get $data "tls.crt" | quote }}
  tls.key: {{ get $data "tls.key" | quote }}
{{- end }}
{{- end }}
{{- end }}
