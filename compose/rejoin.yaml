# Lets a crashed primary be rewound instead of recloned; see k8s/docs/6-reference/repairs.md.
#
#     docker compose --file compose.yaml --file rejoin.yaml up --detach
x-mysql: &mysql
  entrypoint: [/bin/sh, /etc/rewind.sh, docker-entrypoint.sh, mysqld]
  volumes: ["../bins/sidecar/rewind.sh:/etc/rewind.sh:ro"]

services:
  mysql-iad: *mysql
  mysql-pdx: *mysql
  mysql-ord: *mysql
