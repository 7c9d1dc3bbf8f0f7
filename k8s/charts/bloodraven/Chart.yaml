apiVersion: v2
name: bloodraven
description: MySQL failover between sites without split brain. Installs the Bloodraven controllers and, optionally, their NATS servers.
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.25.0-0"
keywords: [mysql, failover, replication, gtid]
annotations:
  artifacthub.io/license: Apache-2.0
