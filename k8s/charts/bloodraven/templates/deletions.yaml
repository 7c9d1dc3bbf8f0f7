{{- /*
What follows is said to a user who deletes a group or the definition of all groups. It only warns: no program has to answer, and nothing is ever kept
from being deleted. These objects belong to no namespace, so they come with the definition. API servers before 1.30 do not know them.
*/ -}}
{{- $name := "mysqlfailovergroups.shipstream.io" -}}
{{- /* Who may not read the definition leaves it to others, and `lookup` would fail. */ -}}
{{- $found := dict -}}
{{- if .Values.crds.install -}}
{{- $found = lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name -}}
{{- end -}}
{{- $owner := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found -}}
{{- $space := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" $found -}}
{{- $isOurs := or (not $found) (and (eq $owner .Release.Name) (eq $space .Release.Namespace)) -}}
{{- $isKnown := .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy" -}}
{{- if and .Values.crds.install (dig "deletionWarnings" true .Values.crds) $isOurs $isKnown }}
{{- $fullname := include "bloodraven.fullname" . }}
{{- $labels := include "bloodraven.labels" . }}
{{- range $what := list "group" "definition" }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: "{{ $.Release.Namespace }}-{{ $fullname }}-deleted-{{ $what }}"
  labels: {{- $labels | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      {{- if eq $what "group" }}
      - apiGroups: [shipstream.io]
        apiVersions: ["*"]
        resources: [mysqlfailovergroups]
        operations: [DELETE]
      {{- else }}
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: ["*"]
        resources: [customresourcedefinitions]
        resourceNames: [{{ $name }}]
        operations: [DELETE]
      {{- end }}
  validations:
    - expression: "false"
      {{- if eq $what "group" }}
      message: nothing fails over for a deleted group, and its writes stop once the primary's server or sidecar restarts
      messageExpression: >-
        'nothing fails over for ' + oldObject.metadata.name + ' any more, and its writes stop once the server or the sidecar of its primary restarts'
        + (has(oldObject.spec.dns) && !has(oldObject.spec.dns.rfc2136) ? '; external-dns removes ' + oldObject.spec.dns.hostname : '')
        + '. No data is deleted. Apply the group again, or lead its servers out: "Back to servers alone" in k8s/existing-servers.md'
      {{- else }}
      message: >-
        every MysqlFailoverGroup of the cluster is deleted with its definition. Nothing fails over for them any more, and the writes of each stop once the
        server or the sidecar of its primary restarts. No data is deleted. Install the definition and apply the groups again, or lead their servers out:
        "Back to servers alone" in k8s/existing-servers.md
      {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: "{{ $.Release.Namespace }}-{{ $fullname }}-deleted-{{ $what }}"
  labels: {{- $labels | nindent 4 }}
spec:
  policyName: "{{ $.Release.Namespace }}-{{ $fullname }}-deleted-{{ $what }}"
  validationActions: [Warn]
{{- end }}
{{- end }}
