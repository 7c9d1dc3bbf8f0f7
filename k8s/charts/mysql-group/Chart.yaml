apiVersion: v2
name: mysql-group
description: A new multi-site MySQL group, with a write lease sidecar at each site. Install the bloodraven chart first.
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.25.0-0"
keywords: [mysql, failover, replication, gtid]
annotations:
  artifacthub.io/license: Apache-2.0
