# Lets a crashed primary be rewound instead of recloned. Apply it after the current sidecar.yaml, as k8s/docs/2-set-up/existing-servers.md describes.
spec:
  template:
    spec:
      containers:
        - name: mysql
          # Your args follow, so they must not repeat `mysqld`.
          command: [/bin/sh, /etc/rewind/rewind.sh, docker-entrypoint.sh, mysqld]
          volumeMounts:
            - {name: rewind, mountPath: /etc/rewind, readOnly: true}
      volumes:
        - name: rewind
          configMap: {name: bloodraven-rewind}
