# Backups for the group of existing-servers.yaml; see k8s/docs/2-set-up/backup.md. Set the images, the bucket and the volume sizes,
# create these Secrets, and apply this file in the group's namespace. Keep a copy of backup.key outside the cluster.
#
#   age-keygen --output backup.key
#   kubectl create secret generic orders-backup-key --from-file=key=backup.key
#   kubectl create secret generic orders-bucket --from-env-file=bucket.env     # AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY
#
# This archiver runs in the MySQL image and performs each operation itself, so it needs no permission to create Jobs.
apiVersion: v1
kind: ConfigMap
metadata:
  name: orders-backup
data:
  BLOODRAVEN_BACKUP__GROUP: orders
  BLOODRAVEN_BACKUP__URL: s3://example-backups/orders
  # The space that each server can use. A restore relies on it for a site whose sidecar does not report its free space.
  BLOODRAVEN_BACKUP__SITE_VOLUME_BYTES: "21474836480"
  BLOODRAVEN_BACKUP__REGION: us-east-1
  BLOODRAVEN_BACKUP__KEY_FILE: /etc/bloodraven/key
  BLOODRAVEN_MYSQL__PASSWORD_FILE: /etc/bloodraven/password
  BLOODRAVEN_MYSQL__REPLICATION_PASSWORD_FILE: /etc/bloodraven/replication-password
  # Use the same settings as the controllers; see k8s/docs/6-reference/security.md.
  BLOODRAVEN_MYSQL__ALLOWED_HOSTS: "*.shop.svc"
  BLOODRAVEN_MYSQL__TLS__MODE: required
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: archiver-orders
spec:
  # An archive has one writer.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: &labels {app.kubernetes.io/name: bloodraven-archiver, app.kubernetes.io/instance: orders}
  template:
    metadata:
      labels: *labels
    spec:
      serviceAccountName: orders-backup
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 999, runAsGroup: 999, fsGroup: 999, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - name: copy-to
          image: bloodraven:0.4.0
          command: [/usr/bin/bloodraven-backup, copy-to, /opt/bloodraven/bloodraven-backup]
          securityContext: &restricted {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: program, mountPath: /opt/bloodraven}
      containers:
        - name: archiver
          # The same version as the servers, with the same plugins and system time zone (TZ).
          image: mysql:8.4
          command: [/opt/bloodraven/bloodraven-backup]
          envFrom:
            - configMapRef: {name: orders-backup}
            - secretRef: {name: orders-bucket}
          env:
            - {name: BLOODRAVEN_KUBERNETES__NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # In a restore, the servers connect to port 3306 of this address. Servers outside the cluster need a Service instead.
            - {name: BLOODRAVEN_BACKUP__DONOR_HOST, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports:
            - {name: donor, containerPort: 3306}
            - {name: metrics, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 3
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 3Gi}
          securityContext: *restricted
          volumeMounts:
            - {name: program, mountPath: /opt/bloodraven, readOnly: true}
            - {name: secrets, mountPath: /etc/bloodraven, readOnly: true}
            - {name: work, mountPath: /var/lib/bloodraven-backup}
            - {name: temporary, mountPath: /tmp}
      volumes:
        - {name: program, emptyDir: {}}
        - {name: temporary, emptyDir: {}}
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: orders-accounts}
              - secret: {name: orders-backup-key}
        # Each running operation needs room for a copy of the data.
        - name: work
          ephemeral:
            volumeClaimTemplate:
              spec:
                accessModes: [ReadWriteOnce]
                resources:
                  requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: request-backup-orders
spec:
  schedule: "0 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          serviceAccountName: orders-backup
          restartPolicy: Never
          securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
          containers:
            - name: request
              image: bloodraven:0.4.0
              command: [/usr/bin/kubectl-bloodraven, backup, orders]
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: request-verification-orders
spec:
  schedule: "0 14 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          serviceAccountName: orders-backup
          restartPolicy: Never
          securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
          containers:
            - name: request
              image: bloodraven:0.4.0
              command: [/usr/bin/kubectl-bloodraven, backup, orders, --verify]
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: orders-backup
---
# The permissions of k8s/rbac/backup.yaml, for one group and without Jobs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: orders-backup
rules:
  - {apiGroups: [shipstream.io], resources: [mysqlfailovergroups], resourceNames: [orders], verbs: [get, list, watch, patch]}
  - {apiGroups: [shipstream.io], resources: [mysqlfailovergroups/status], resourceNames: [orders], verbs: [update]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: orders-backup
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: orders-backup}
subjects:
  - {kind: ServiceAccount, name: orders-backup}
