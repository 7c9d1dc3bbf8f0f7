{{- /* The permissions come from the Role in each controller's file in k8s/rbac. */ -}}
{{- $ := . -}}
{{- $fullname := include "bloodraven.fullname" . -}}
{{- $labels := include "bloodraven.labels" . -}}
{{- $kind := ternary "Role" "ClusterRole" (empty .Values.allNamespaces) -}}
{{- $secrets := dict "dragonfly-promoter" .Values.readableSecrets.caches "publisher" .Values.readableSecrets.dnsKeys -}}
{{- $programs := include "bloodraven.programs" . | fromYaml -}}
{{- range $name, $_ := $programs }}
{{- $rules := list }}
{{- range splitList "\n---\n" (include "bloodraven.file" (dict "root" $ "path" (printf "files/rbac/%s.yaml" $name))) }}
{{- $object := fromYaml . }}
{{- $rules = concat $rules ($object.rules | default list) }}
{{- end }}
{{- with index $secrets $name }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" . "verbs" (list "get")) }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "{{ $fullname }}-{{ $name }}"
  labels: {{- $labels | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind | quote }}
metadata:
  name: "{{ $fullname }}-{{ $name }}"
  {{- if not $.Values.allNamespaces }}
  namespace: {{ include "bloodraven.groupsNamespace" $ | quote }}
  {{- end }}
  labels: {{- $labels | nindent 4 }}
rules: {{- toYaml $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: "{{ $kind }}Binding"
metadata:
  name: "{{ $fullname }}-{{ $name }}"
  {{- if not $.Values.allNamespaces }}
  namespace: {{ include "bloodraven.groupsNamespace" $ | quote }}
  {{- end }}
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind | quote }}
  name: "{{ $fullname }}-{{ $name }}"
subjects:
  - kind: ServiceAccount
    name: "{{ $fullname }}-{{ $name }}"
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
---
# Leader election uses a Lease in the controllers' own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "{{ $fullname }}-leader"
  labels: {{- $labels | nindent 4 }}
rules:
{{- range splitList "\n---\n" (include "bloodraven.file" (dict "root" . "path" "files/rbac/leader.yaml")) }}
{{- $object := fromYaml . }}
{{- if eq $object.kind "Role" }}
  {{- toYaml $object.rules | nindent 2 }}
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "{{ $fullname }}-leader"
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: "{{ $fullname }}-leader"
subjects:
{{- range $name, $_ := $programs }}
  - kind: ServiceAccount
    name: "{{ $fullname }}-{{ $name }}"
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- if .Values.nodeTaints }}
---
# Nodes are cluster-scoped.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "{{ .Release.Namespace }}-{{ $fullname }}-node-taints"
  labels: {{- $labels | nindent 4 }}
rules:
{{- range splitList "\n---\n" (include "bloodraven.file" (dict "root" . "path" "files/optional/node-taints.yaml")) }}
{{- $object := fromYaml . }}
{{- if eq $object.kind "ClusterRole" }}
  {{- toYaml $object.rules | nindent 2 }}
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "{{ .Release.Namespace }}-{{ $fullname }}-node-taints"
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: "{{ .Release.Namespace }}-{{ $fullname }}-node-taints"
subjects:
  - kind: ServiceAccount
    name: "{{ $fullname }}-publisher"
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
