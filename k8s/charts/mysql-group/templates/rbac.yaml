{{- /* The permissions of k8s/rbac/sidecar.yaml, with the names of this group. */ -}}
{{- $fullname := include "mysql-group.fullname" . -}}
{{- $labels := include "mysql-group.labels" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $fullname | quote }}
  labels: {{- $labels | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname | quote }}
  labels: {{- $labels | nindent 4 }}
rules:
{{- range splitList "\n---\n" (include "mysql-group.file" (dict "root" . "path" "files/sidecar-rights.yaml")) }}
{{- $object := fromYaml . }}
{{- if eq $object.kind "Role" }}
{{- range $rule := $object.rules }}
{{- $name := ternary (printf "%s-writer" $fullname) (include "mysql-group.group" $) (has "leases" $rule.resources) }}
  {{- list (set $rule "resourceNames" (list $name)) | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.mysql.storage.maxSize }}
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range .Values.sites }}
      - "data-{{ $fullname }}-{{ .name }}-0"
      {{- end }}
    verbs: [get, patch]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $fullname | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $fullname | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ $fullname | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- with include "mysql-group.credentials" . | fromYaml }}
---
# The controllers that connect to the servers read the Secrets in spec.credentials.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "{{ $fullname }}-controllers"
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ values . | uniq | sortAlpha | toJson }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "{{ $fullname }}-controllers"
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: "{{ $fullname }}-controllers"
subjects:
  {{- range list "dragonfly-promoter" "fencer" "lag-watcher" "promoter" "topology-manager" }}
  - kind: ServiceAccount
    name: "{{ include "mysql-group.controllers" $ }}-{{ . }}"
    namespace: {{ $.Values.controllers.namespace | default $.Release.Namespace | quote }}
  {{- end }}
{{- end }}
---
# The topology manager logs in to the source of a standby, and stores its CA at the first contact.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "{{ $fullname }}-source"
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "mysql-group.sourceSecret" . | quote }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "{{ $fullname }}-source"
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: "{{ $fullname }}-source"
subjects:
  - kind: ServiceAccount
    name: {{ include "mysql-group.controllers" . | printf "%s-topology-manager" | quote }}
    namespace: {{ .Values.controllers.namespace | default .Release.Namespace | quote }}
{{- if .Values.cache.enabled }}
---
# The dragonfly promoter reads the caches' password.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "{{ $fullname }}-cache"
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "mysql-group.cacheSecret" . | quote }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "{{ $fullname }}-cache"
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: "{{ $fullname }}-cache"
subjects:
  - kind: ServiceAccount
    name: {{ include "mysql-group.controllers" . | printf "%s-dragonfly-promoter" | quote }}
    namespace: {{ .Values.controllers.namespace | default .Release.Namespace | quote }}
{{- end }}
