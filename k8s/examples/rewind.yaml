# Lets a crashed primary be rewound. Apply it after sidecar.yaml, as k8s/docs/rejoin.md describes.
spec:
  template:
    spec:
      initContainers:
        - name: bloodraven-sidecar
          env:
            - {name: BLOODRAVEN_SIDECAR__BINLOG_INDEX, value: /var/lib/mysql/binlog.index}
          volumeMounts:
            # The same volume and subPath as mysqld's.
            - {name: data, mountPath: /var/lib/mysql, readOnly: true}
      containers:
        - name: mysql
          # Your args follow, so they must not repeat `mysqld`.
          command: [/bin/sh, /etc/rewind/rewind.sh, docker-entrypoint.sh, mysqld]
          volumeMounts:
            - {name: rewind, mountPath: /etc/rewind, readOnly: true}
      volumes:
        - name: rewind
          configMap: {name: bloodraven-rewind}
