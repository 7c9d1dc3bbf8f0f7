{{/* The values that an upgrade must not drop by omission, each with what would be lost and how to turn it off. */}}
{{- define "bloodraven.protectedValues" -}}
allNamespaces: [the failovers of the groups in other namespaces, false]
certificates.certManager: [the renewal of the certificates, false]
groupsNamespace: [the failovers of the groups in that namespace, ""]
mysql.allowedHosts: [the list of the hosts that the controllers may reach, []]
mysql.existingSecret: [the controllers' passwords and replace them with generated ones, ""]
mysql.moreAllowedHosts: [the controllers' access to those hosts, []]
mysql.tls.caSecret: [the controllers' trust in the servers' CA, ""]
nats.existingSecret: [the passwords of NATS and replace them with generated ones, ""]
nodeTaints: [the permission to taint nodes, false]
policy.allowedDnsNames: [the limit on the groups' DNS names, []]
policy.allowedNodeLabels: [the limit on the nodes that groups may taint, []]
policy.allowedPodLabels: [the limit on the pods that groups may label, []]
prometheusRule.enabled: [the alerts, false]
readableSecrets.caches: [the access to the caches' passwords, []]
readableSecrets.dnsKeys: [the access to the keys for DNS updates, []]
serviceMonitor.enabled: [the metrics that alerts need, false]
{{- end -}}
