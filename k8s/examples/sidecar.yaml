# Adds the sidecar to an existing MySQL StatefulSet, here `mysql-orders-iad` with the official image:
#
#   kubectl patch statefulset mysql-orders-iad --patch-file k8s/examples/sidecar.yaml
#
# The patch restarts nothing. k8s/docs/2-set-up/existing-servers.md creates the objects that it refers to, and gives the order of
# the restarts.
spec:
  # `kubectl bloodraven rollout` restarts the pods, replicas first.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mysql
        app.kubernetes.io/instance: orders
        shipstream.io/site: iad
    spec:
      serviceAccountName: bloodraven-sidecar
      # Up to 60 s to move the primary, and the rest for mysqld to shut down.
      terminationGracePeriodSeconds: 120
      # Lets the sidecar detect that mysqld has exited, and kill mysqld if fencing fails.
      shareProcessNamespace: true
      # Kubernetes creates the sidecar's directory on the volume as root. fsGroup gives the sidecar write access.
      # On OpenShift, delete fsGroup here, and runAsUser and runAsGroup below: it assigns the same IDs to all containers of a pod.
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
      # Keeps the server on its node if the group has a taintNodeSelector. A patch replaces the whole list, so add the
      # tolerations that your StatefulSet already has.
      tolerations:
        - {key: shipstream.io/db-readonly-orders, operator: Exists, effect: NoExecute}
      initContainers:
        - name: bloodraven-sidecar
          image: bloodraven:0.4.0
          # The sidecar starts before mysqld and stops after it, then releases the write lease so that another site can
          # take over immediately. Before Kubernetes 1.29, put this container under `containers`, omit restartPolicy, and
          # give it the preStop hook `httpGet: {path: /prestop, port: 8080}`.
          restartPolicy: Always
          command: [/usr/bin/bloodraven-sidecar]
          env:
            - {name: BLOODRAVEN_KUBERNETES__NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: BLOODRAVEN_MYSQL__USER, value: fence}
            - {name: BLOODRAVEN_MYSQL__PASSWORD_FILE, value: /etc/fence/password}
            - {name: BLOODRAVEN_SIDECAR__GROUP, value: orders}
            - {name: BLOODRAVEN_SIDECAR__SITE, value: iad}
            - {name: BLOODRAVEN_SIDECAR__SOCKET, value: /var/run/mysqld/mysqld.sock}
            - {name: BLOODRAVEN_SIDECAR__PID_FILE, value: /var/run/mysqld/mysqld.pid}
            - {name: BLOODRAVEN_SIDECAR__BINLOG_INDEX, value: /var/lib/mysql/binlog.index}
            - {name: BLOODRAVEN_SIDECAR__CERTIFICATE, value: /etc/sidecar/tls.crt}
            - {name: BLOODRAVEN_SIDECAR__KEY, value: /etc/sidecar/tls.key}
            - {name: BLOODRAVEN_SIDECAR__AUTHORITY, value: /etc/sidecar/ca.crt}
            - {name: BLOODRAVEN_SIDECAR__STATE_DIR, value: /var/lib/bloodraven}
          # Use these numbers in Services and NetworkPolicies. Before Kubernetes 1.33, EndpointSlices do not resolve the
          # named ports of an init container, and neither do some network plugins.
          ports:
            - {name: sidecar, containerPort: 8443}
            - {name: metrics, containerPort: 8080}
          # A lagging, diverged or cloning replica is not ready, so the disruption budget protects the other sites.
          readinessProbe:
            httpGet: {path: /available, port: 8080}
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /livez, port: 8080}
            failureThreshold: 6
          securityContext:
            # The IDs of mysqld in the official image, so that the sidecar can use the socket, kill the process and
            # measure its free space.
            runAsUser: 999
            runAsGroup: 999
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: mysql-run, mountPath: /var/run/mysqld}
            # For the binary logs: the same volume and subPath as mysqld's.
            - {name: data, mountPath: /var/lib/mysql, readOnly: true}
            # Promises made to other sites must survive a container restart, so use your data volume. MySQL ignores
            # names that start with a dot when it initializes a data directory.
            - {name: data, mountPath: /var/lib/bloodraven, subPath: .bloodraven-sidecar}
            - {name: fence, mountPath: /etc/fence, readOnly: true}
            - {name: sidecar-certificate, mountPath: /etc/sidecar, readOnly: true}
        # Provides the library that keeps a shutdown from confirming commits that no replica has received.
        - name: bloodraven-shutdown-library
          image: bloodraven:0.4.0
          command: [/usr/bin/bloodraven-sidecar, install-shutdown-library, /var/run/mysqld]
          securityContext:
            runAsUser: 999
            runAsGroup: 999
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: mysql-run, mountPath: /var/run/mysqld}
      containers:
        # Your MySQL container, matched by name. It shares its socket and PID file with the sidecar.
        - name: mysql
          env:
            # If you already preload a library, such as an allocator, add it after a space.
            - {name: LD_PRELOAD, value: /var/run/mysqld/libbloodraven_shutdown.so}
            - {name: BLOODRAVEN_SHUTDOWN_PASSWORD_FILE, value: /etc/fence/password}
          # Delays the shutdown until the primary has moved. This replaces any preStop command that you have.
          lifecycle:
            preStop:
              httpGet: null
              exec:
                command:
                  - /bin/sh
                  - -c
                  # Waits 65 s for the sidecar to write into the file, move or fence the primary, and remove the file. A shutdown would confirm the
                  # commits that wait for a replica. So if the sidecar does not finish, or is silent while commits hang, this disconnects their clients.
                  - |
                    password=$1; n=0; before=
                    sql() { MYSQL_PWD=$(cat "$password") mysql --no-defaults --user=fence --socket="${0%/*}/mysqld.sock" --connect-timeout=3 -Nse "$1"; }
                    : >"$0"
                    while sleep 1; [ -e "$0" ] && [ $((n += 1)) -lt 65 ]; do
                      [ ! -s "$0" ] || continue
                      waiting=$(sql "SELECT CONCAT('after ', @@gtid_executed) FROM performance_schema.global_status
                        WHERE variable_name LIKE 'Rpl_semi_sync_%_wait_sessions' AND variable_value > 0") || waiting=
                      [ -z "$waiting" ] || [ "$waiting" != "$before" ] || break
                      before=$waiting
                    done
                    [ ! -e "$0" ] || sql "SET GLOBAL offline_mode = EXISTS (SELECT 1 FROM performance_schema.global_variables WHERE variable_value = 'ON'
                      AND variable_name IN ('offline_mode', 'rpl_semi_sync_source_enabled', 'rpl_semi_sync_master_enabled'))"
                    rm -f "$0"
                  - /var/run/mysqld/prestop
                  - /etc/fence/password
          volumeMounts:
            - name: mysql-run
              mountPath: /var/run/mysqld
            - {name: fence, mountPath: /etc/fence, readOnly: true}
            # The CAs with which a replica verifies its source: another site, or the source of a standby.
            - {name: bloodraven-mysql-ca, mountPath: /etc/bloodraven/mysql-ca, readOnly: true}
            - {name: bloodraven-source-ca, mountPath: /etc/bloodraven/source-ca, readOnly: true}
      volumes:
        - name: bloodraven-mysql-ca
          secret: {secretName: orders-mysql-ca, optional: true}
        - name: bloodraven-source-ca
          secret:
            secretName: orders-source
            optional: true
            items: [{key: ca.crt, path: ca.crt}]
        - name: mysql-run
          emptyDir: {medium: Memory}
        - name: fence
          secret: {secretName: orders-fence, defaultMode: 0444}
        - name: sidecar-certificate
          secret: {secretName: orders-iad-sidecar, defaultMode: 0444}
