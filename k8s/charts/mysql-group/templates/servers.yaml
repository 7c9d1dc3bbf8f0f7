{{- $fullname := include "mysql-group.fullname" . -}}
{{- $selector := include "mysql-group.selector" . -}}
{{- $labels := include "mysql-group.labels" . -}}
{{- $image := include "mysql-group.image" (dict "image" .Values.mysql.image) -}}
{{- $isNative := semverCompare ">=1.29.0-0" .Capabilities.KubeVersion.Version -}}
{{- $mysqlSecret := include "mysql-group.mysqlSecret" . -}}
{{- $keySecret := (.Values.encryption).keySecret -}}
{{- $ids := dict -}}
{{- range $site := .Values.sites }}
{{- $id := include "mysql-group.serverId" (dict "root" $ "site" $site.name) }}
{{- with get $ids $id }}
{{- fail (printf "sites: %q and %q hash to the same server_id; rename the site that is not installed yet" . $site.name) }}
{{- end }}
{{- $_ := set $ids $id $site.name }}
{{- $resources := $site.resources | default $.Values.mysql.resources }}
{{- include "mysql-group.checkStorage" (dict "root" $ "name" (printf "%s-%s" $fullname $site.name) "storage" $.Values.mysql.storage "key" "mysql.storage") }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "{{ $fullname }}-{{ $site.name }}"
  labels:
    {{- $labels | nindent 4 }}
    shipstream.io/site: {{ $site.name | quote }}
spec:
  replicas: 1
  # An upgrade must not restart all sites at once. `kubectl bloodraven rollout` restarts them in order.
  updateStrategy:
    type: OnDelete
  serviceName: "{{ $fullname }}-{{ $site.name }}"
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      shipstream.io/site: {{ $site.name | quote }}
  template:
    metadata:
      # Neither shipstream.io/role nor shipstream.io/healthy: the publisher sets them, and a change here would restart the server.
      labels:
        {{- $selector | nindent 8 }}
        shipstream.io/site: {{ $site.name | quote }}
        {{- with $.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # Only of the files that this pod reads, so that adding a site restarts no other.
        checksum/config: {{ print (include "mysql-group.sharedFiles" $) (include "mysql-group.siteFiles" (dict "root" $ "site" $site)) | sha256sum | quote }}
        # Part of the pod, so that a server keeps its settings until a rollout reaches it.
        bloodraven.shipstream.io/my.cnf: |
          {{- include "mysql-group.optionFile" (dict "root" $ "site" $site) | nindent 10 }}
        {{- with $.Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $fullname | quote }}
      # Only the sidecar gets a token.
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Lets the sidecar detect that mysqld has exited, and kill mysqld if fencing fails.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: {{ int64 $.Values.mysql.terminationGracePeriodSeconds }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $.Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        {{- include "mysql-group.podSecurityContext" (dict "root" $ "id" $.Values.mysql.uid) | nindent 8 }}
        fsGroupChangePolicy: OnRootMismatch
      initContainers:
        {{- with $.Values.extraInitContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: start
          image: {{ $image | quote }}
          imagePullPolicy: {{ $.Values.mysql.image.pullPolicy | quote }}
          command:
            - /bin/sh
            - -ec
            # Init containers run again after a reboot of the node, when the ConfigMap may have changed.
            - |
              if [ ! -e /etc/mysql-start/.complete ]; then
                cd /etc/mysql-start-source
                for file in start.sh *; do dd if="$file" of="/etc/mysql-start/$file" conv=fsync status=none; done
                : > /etc/mysql-start/.complete
              fi
              exec /bin/sh /etc/mysql-start/start.sh
          terminationMessagePolicy: FallbackToLogsOnError
          env: &environment
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: GROUP_MARK, value: "{{ $.Release.Namespace }}/{{ include "mysql-group.group" $ }}"}
            {{- if ($.Values.accounts).resetPasswords }}
            - {name: RESET_PASSWORDS, value: "true"}
            {{- end }}
            {{- if eq (toString $.Values.controllers.requireTls) "false" }}
            - {name: TLS_OPTION, value: NONE}
            {{- end }}
            - {name: CONTROLLER_USER, value: {{ $.Values.controllers.mysqlUser | quote }}}
            - {name: REPLICATION_USER, value: {{ $.Values.controllers.replicationUser | quote }}}
            - {name: APP_DATABASE, value: {{ $.Values.application.database | quote }}}
            {{- if and $keySecret (not (include "mysql-group.wasInstalledEncrypted" $)) }}
            # A new volume may replay the group's binary logs, so its database must begin as the others did.
            - {name: APP_DATABASE_OPTIONS, value: "ENCRYPTION 'N'"}
            {{- end }}
            - {name: APP_USER, value: {{ $.Values.application.user | quote }}}
            {{- if ($.Values.proxy).enabled }}
            - {name: PROXY_USER, value: bloodraven_proxy}
            {{- end }}
            {{- if ($.Values.verify).schedule }}
            - {name: VERIFY_USER, value: bloodraven_verify}
            {{- end }}
            {{- if ($.Values.exporter).enabled }}
            - {name: EXPORTER_USER, value: bloodraven_exporter}
            {{- end }}
            {{- with $.Values.mysql.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources: {{- toYaml $resources | nindent 12 }}
          volumeMounts:
            - {name: start-source, mountPath: /etc/mysql-start-source, readOnly: true}
            - {name: start, mountPath: /etc/mysql-start}
            - {name: settings, mountPath: /etc/mysql-settings, readOnly: true}
            {{- include "mysql-group.serverMounts" $ | nindent 12 }}
        {{- if $keySecret }}
        {{- include "mysql-group.keyringContainer" $ | nindent 8 }}
        {{- end }}
        {{- if $isNative }}
        {{- include "mysql-group.sidecar" (dict "root" $ "site" $site) | nindent 8 }}
          # The sidecar stops after mysqld, sees it exit and releases the write lease, so another site can take over
          # immediately.
          restartPolicy: Always
        {{- end }}
        - name: shutdown-library
          image: {{ include "mysql-group.image" (dict "image" $.Values.sidecar.image "tag" $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $.Values.sidecar.image.pullPolicy | quote }}
          command: [/usr/bin/bloodraven-sidecar, install-shutdown-library, /etc/mysql-start]
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml $.Values.sidecar.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: start, mountPath: /etc/mysql-start}
      containers:
        - name: mysql
          image: {{ $image | quote }}
          imagePullPolicy: {{ $.Values.mysql.image.pullPolicy | quote }}
          command: [/bin/sh, /etc/mysql-start/start.sh, /bin/sh, /etc/mysql-start/settings.sh, /bin/sh, /etc/mysql-start/rewind.sh,
            {{ if $keySecret }}/etc/mysql-start/bloodraven-sidecar, keyring, exec, /var/lib/mysql, /run/keyring, {{ end }}mysqld]
          args:
            - --defaults-file=/etc/mysql-settings/my.cnf
            - --init-file=/run/start/first.sql
            - --server-id={{ $id }}
            - "--report-host={{ $fullname }}-{{ $site.name }}.{{ $.Release.Namespace }}.svc"
            - --admin-address=$(POD_IP)
            - --admin-port=33062
          env: *environment
          ports:
            - {name: mysql, containerPort: 3306}
            - {name: admin, containerPort: 33062}
          # Delays the shutdown until the primary has moved.
          lifecycle:
            preStop:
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
                  - /run/mysqld/prestop
                  - /etc/mysql-accounts/fence-password
          # No liveness probe: only the sidecar may kill the server. An access-denied response also counts as ready.
          readinessProbe:
            exec:
              command: [mysqladmin, --no-defaults, --socket=/run/mysqld/mysqld.sock, --connect-timeout=3, ping]
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml $resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: start, mountPath: /etc/mysql-start, readOnly: true}
            - {name: settings, mountPath: /etc/mysql-settings, readOnly: true}
            - {name: data, mountPath: /var/lib/mysql-start, subPath: start}
            - {name: source-ca, mountPath: /etc/bloodraven/source-ca, readOnly: true}
            {{- if $keySecret }}
            - {name: run, mountPath: /run/keyring, subPath: keyring}
            {{- end }}
            {{- include "mysql-group.serverMounts" $ | nindent 12 }}
        {{- if not $isNative }}
        {{- include "mysql-group.sidecar" (dict "root" $ "site" $site) | nindent 8 }}
          # An ordinary container is stopped together with mysqld, so it must wait too.
          lifecycle:
            preStop:
              httpGet: {path: /prestop, port: 8080}
        {{- end }}
        - name: slow-log
          image: {{ include "mysql-group.image" (dict "image" $.Values.sidecar.image "tag" $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $.Values.sidecar.image.pullPolicy | quote }}
          command: [/usr/bin/bloodraven-sidecar, slow-log, /run/slow-log/slow.log]
          resources: {{- toYaml $.Values.sidecar.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: slow-log, mountPath: /run/slow-log}
        {{- if ($.Values.exporter).enabled }}
        {{- include "mysql-group.exporter" $ | nindent 8 }}
        {{- end }}
        {{- with $.Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- with $.Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: run
          emptyDir: {medium: Memory}
        - name: temporary
          emptyDir: {}
        # On disk, so that it survives a reboot.
        - name: start
          emptyDir: {}
        - name: start-source
          # Optional, because a pod that has its copy must start even after a downgrade has deleted the ConfigMap.
          configMap: {name: "servers-{{ include "mysql-group.group" $ }}", optional: true}
        - name: settings
          downwardAPI:
            items:
              - path: my.cnf
                fieldRef: {fieldPath: "metadata.annotations['bloodraven.shipstream.io/my.cnf']"}
        # In memory, because the entries have literals. If it is full, mysqld drops entries and does not wait.
        - name: slow-log
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
        {{- with $keySecret }}
        - name: bloodraven-keys
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        - name: accounts
          secret: {secretName: {{ include "mysql-group.accountsSecret" $ | quote }}, defaultMode: 0440}
        - name: sidecar-account
          secret:
            secretName: {{ include "mysql-group.accountsSecret" $ | quote }}
            defaultMode: 0440
            items:
              - {key: fence-password, path: fence-password}
        - name: controllers
          secret:
            secretName: {{ $mysqlSecret | quote }}
            defaultMode: 0440
        - name: mysql-certificate
          secret: {secretName: "{{ $fullname }}-{{ $site.name }}-mysql", defaultMode: 0440}
        # Mounted at the same path as in the controllers, which configure replicas to verify their source with it.
        - name: mysql-ca
          secret:
            secretName: "{{ $fullname }}-{{ $site.name }}-mysql"
            items:
              - {key: ca.crt, path: ca.crt}
        # Always mounted, so that a group becomes a standby without a restart.
        - name: source-ca
          secret:
            secretName: {{ include "mysql-group.sourceSecret" $ | quote }}
            optional: true
            items:
              - {key: ca.crt, path: ca.crt}
        - name: sidecar-certificate
          secret: {secretName: "{{ $fullname }}-{{ $site.name }}-sidecar", defaultMode: 0440}
        - name: api-access
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3607}
              - configMap:
                  name: kube-root-ca.crt
                  items:
                    - {key: ca.crt, path: ca.crt}
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef: {fieldPath: metadata.namespace}
      {{- include "mysql-group.scheduling" (dict "root" $ "site" $site "own" $.Values "peers" (fromYaml $selector) "defaults" true) | nindent 6 }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ ternary "Delete" "Retain" $.Values.mysql.storage.deleteWithRelease | quote }}
    whenScaled: Retain
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.mysql.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.mysql.storage.size | quote }}
{{- end }}
---
# Node drains may evict only one site at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $fullname | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
