# Lets a crashed primary be rewound; see k8s/docs/rejoin.md.
#
#     docker compose --file compose.yaml --file rejoin.yaml up --detach
#     kubectl patch mysqlfailovergroup orders --type merge --patch '{"spec":{"replication":{"rejoin":"Automatic"}}}'
x-mysql: &mysql
  entrypoint: [/bin/sh, /etc/rewind.sh, docker-entrypoint.sh, mysqld]
  volumes: ["../bins/sidecar/rewind.sh:/etc/rewind.sh:ro"]

x-environment: &environment
  BLOODRAVEN_SIDECAR__BINLOG_INDEX: /var/lib/mysql/binlog.index

services:
  mysql-iad: *mysql
  sidecar-iad: { environment: *environment, volumes: ["mysql-iad:/var/lib/mysql:ro"] }
  mysql-pdx: *mysql
  sidecar-pdx: { environment: *environment, volumes: ["mysql-pdx:/var/lib/mysql:ro"] }
  mysql-ord: *mysql
  sidecar-ord: { environment: *environment, volumes: ["mysql-ord:/var/lib/mysql:ro"] }
