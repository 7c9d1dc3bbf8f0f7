{{- /*
Warns a user who deletes a group or the CRD. The policies only warn: they need no running controller and never
block a deletion, although the API server begins each warning with "Validation failed". They are cluster-scoped, so they are installed with the CRD. They require Kubernetes 1.30 or
later.
*/ -}}
{{- $name := "mysqlfailovergroups.shipstream.io" -}}
{{- /* Users who may not read the CRD disable crds.install, and `lookup` would fail for them. */ -}}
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
      message: this is only a warning. A deleted group no longer fails over, and its writes stop once the primary's server or sidecar restarts
      messageExpression: >-
        'this is only a warning. Ignore it if you are uninstalling the release of the group; otherwise, group ' + oldObject.metadata.name + ' will no longer fail over, and its writes stop once the server or the sidecar of its primary restarts'
        + (has(oldObject.spec.dns) && !has(oldObject.spec.dns.rfc2136) ? '; external-dns removes ' + oldObject.spec.dns.hostname : '')
        + '. No data is deleted. Apply the group again, or follow "Remove Bloodraven" in k8s/docs/2-set-up/existing-servers.md'
      {{- else }}
      message: >-
        this is only a warning: deleting the CRD deletes every MysqlFailoverGroup in the cluster. The groups no longer fail over, and the writes of each stop once the
        server or the sidecar of its primary restarts. No data is deleted. Install the CRD and apply the groups again, or remove Bloodraven from their servers:
        "Remove Bloodraven" in k8s/docs/2-set-up/existing-servers.md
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
