#!/bin/sh
# Writes mysqld's init file. Without arguments, as the init container, it also initializes the data directory of a new
# server. With arguments it then executes them, so that a restarted container does not apply outdated passwords.
#
# Each site runs the init file with binary logging off, so it creates no errant transactions.
set -eu
data=/var/lib/mysql
first=/run/start/first.sql
zones=/run/start/time-zones.sql
new=/run/start/new-server
tls=${TLS_OPTION:-SSL}
umask 077

# Prints a line verbatim. In some shells, echo interprets backslashes.
say() {
    printf '%s\n' "$1"
}

# Prints the argument as an SQL string literal.
quoted() {
    rest=$1
    text=
    while [ -n "$rest" ]; do
        letter=${rest%"${rest#?}"}
        rest=${rest#?}
        case $letter in
            "'" | "\\") text=$text\\$letter ;;
            *) text=$text$letter ;;
        esac
    done
    printf "'%s'" "$text"
}

# account USER HOST PASSWORD-FILE [RESET [TLS]]: creates an account with this TLS requirement. Unless RESET is empty, an existing one
# gets the password. It keeps its requirement, which an administrator may have raised.
account() {
    name="$(quoted "$1")@'$2'"
    password=$(quoted "$(cat "$3")")
    say "CREATE USER IF NOT EXISTS $name IDENTIFIED BY $password REQUIRE ${5:-NONE};"
    if [ -n "${4:-}" ]; then
        say "ALTER USER $name IDENTIFIED BY $password;"
    fi
}

# Prints statements that load the time zone tables from the image, or only UTC if the image has no time zones.
#
# Time zones that an administrator loaded must be kept, but only mysqld can check for them, and an init file cannot skip
# statements. So if the tables are already loaded, temporary tables with the same names shadow them and receive the
# rows.
print_time_zone_sql() {
    if [ -e /usr/share/zoneinfo/UTC ] && load=$(mysql_tzinfo_to_sql /usr/share/zoneinfo); then
        # A single zone is the UTC that was added for an image without time zones.
        enough=2
    else
        say "cannot load time zones: the image needs /usr/share/zoneinfo and mysql_tzinfo_to_sql. Only UTC is added" >&2
        enough=1
        load="START TRANSACTION;
INSERT INTO time_zone (Use_leap_seconds) VALUES ('N');
INSERT INTO time_zone_name VALUES ('UTC', LAST_INSERT_ID());
INSERT INTO time_zone_transition_type VALUES (LAST_INSERT_ID(), 0, 0, 0, 'UTC');
COMMIT;"
    fi
    # Strict mode would reject the overlong abbreviation that some releases of tzdata have (MySQL bug 20545).
    say "SET SESSION sql_log_bin = 0, sql_mode = '', sql_require_primary_key = OFF;"
    say "USE mysql;"
    say "SET @is_loaded = (SELECT COUNT(*) FROM time_zone_name) >= $enough;"
    for table in time_zone time_zone_name time_zone_transition time_zone_transition_type; do
        say "SET @hide = IF(@is_loaded, 'CREATE TEMPORARY TABLE $table ENGINE = InnoDB SELECT * FROM $table LIMIT 0', 'DO 0');"
        say "PREPARE hide FROM @hide;"
        say "EXECUTE hide;"
    done
    say "$load"
}

# grant_on_database PRIVILEGES USER: grants them on exactly the application's database. In a grant, _ is a wildcard unless it is
# escaped, and with partial_revokes the backslash would become part of the name.
grant_on_database() {
    rest=$APP_DATABASE
    escaped=
    while [ "${rest#*_}" != "$rest" ]; do
        escaped=$escaped${rest%%_*}\\_
        rest=${rest#*_}
    done
    say "SET @name = IF(@@GLOBAL.partial_revokes, $(quoted "$APP_DATABASE"), $(quoted "$escaped$rest"));"
    say "SET @grant = CONCAT('GRANT $1 ON \`', @name, '\`.* TO ', $(quoted "$(quoted "$2")@'%'"));"
    say "PREPARE granting FROM @grant;"
    say "EXECUTE granting;"
}

# Prints the release series of a version as a number, such as 8004 for 8.4.2.
series() {
    minor=${1#*.}
    say $((${1%%.*} * 1000 + ${minor%%.*}))
}

# mysqld adds to this file only after it has upgraded the data, so a failed upgrade can still be taken back.
if [ -s "$data/mysql_upgrade_history" ]; then
    written=$(cat "$data/mysql_upgrade_history")
    written=${written##*\"version\":\"}
    written=${written%%\"*}
    own=$(mysqld --no-defaults --version)
    own=${own#* Ver }
    own=${own%% *}
    if [ "$(series "$own")" -lt "$(series "$written")" ]; then
        say "this image has MySQL $own, which cannot open the data of MySQL $written. The data is unchanged: set mysql.image back, and delete this pod" >&2
        exit 1
    fi
fi

for file in /etc/mysql-controllers/password /etc/mysql-controllers/replication-password \
    /etc/mysql-accounts/root-password /etc/mysql-accounts/fence-password /etc/mysql-accounts/app-password \
    ${PROXY_USER:+/etc/mysql-accounts/proxy-password} ${VERIFY_USER:+/etc/mysql-accounts/verify-password} \
    ${EXPORTER_USER:+/etc/mysql-accounts/exporter-password}; do
    if [ ! -s "$file" ]; then
        say "$file is missing or empty: check the Secret that it is mounted from" >&2
        exit 1
    fi
    # An unreadable file would otherwise become an empty password.
    if [ ! -r "$file" ]; then
        say "$file is not readable because the pod has no fsGroup: set mysql.uid and omitUserIds=false, unless the platform assigns IDs" >&2
        exit 1
    fi
done

{
    say "SET SESSION sql_log_bin = 0;"
    say "ALTER USER 'root'@'localhost' IDENTIFIED BY $(quoted "$(cat /etc/mysql-accounts/root-password)");"
    # A forwarded port, which the kubectl plugin uses, connects from this address. With skip_name_resolve it does not
    # match localhost.
    account root 127.0.0.1 /etc/mysql-accounts/root-password reset
    say "GRANT ALL ON *.* TO 'root'@'127.0.0.1' WITH GRANT OPTION;"
    # This password and the replication password are rotated in MySQL first, so their Secret may be outdated.
    account "$CONTROLLER_USER" % /etc/mysql-controllers/password "${RESET_PASSWORDS:-}" "$tls"
    controller="$(quoted "$CONTROLLER_USER")@'%'"
    if [ -n "${GROUP_MARK:-}" ]; then
        say "ALTER USER $controller ATTRIBUTE '{\"bloodraven_group\": \"$GROUP_MARK\"}';"
    fi
    say "GRANT REPLICATION SLAVE, REPLICATION CLIENT, PROCESS, RELOAD, SYSTEM_VARIABLES_ADMIN, SESSION_VARIABLES_ADMIN, CONNECTION_ADMIN, REPLICATION_SLAVE_ADMIN, SERVICE_CONNECTION_ADMIN, XA_RECOVER_ADMIN, EVENT, SET_ANY_DEFINER, TRANSACTION_GTID_TAG, CLONE_ADMIN, SHOW VIEW ON *.* TO $controller;"
    say "GRANT SELECT ON performance_schema.* TO $controller;"
    say "CREATE ROLE IF NOT EXISTS bloodraven_kill;"
    say "GRANT CONNECTION_ADMIN, SYSTEM_USER ON *.* TO bloodraven_kill;"
    say "GRANT bloodraven_kill TO $controller;"
    # With an active role, open sessions keep working while an account change waits for a replica.
    say "CREATE ROLE IF NOT EXISTS bloodraven_session;"
    say "GRANT bloodraven_session TO $controller;"
    say "SET DEFAULT ROLE bloodraven_session TO $controller;"
    account "$REPLICATION_USER" % /etc/mysql-controllers/replication-password "${RESET_PASSWORDS:-}" "$tls"
    say "GRANT REPLICATION SLAVE, BACKUP_ADMIN ON *.* TO $(quoted "$REPLICATION_USER")@'%';"
    # For backups and restores. This account can already read all data through a clone.
    say "GRANT SELECT, LOCK TABLES ON *.* TO $(quoted "$REPLICATION_USER")@'%';"
    say "GRANT CREATE, INSERT, UPDATE, ALTER, DROP ON \`restored\\_%\`.* TO $(quoted "$REPLICATION_USER")@'%';"
    account fence localhost /etc/mysql-accounts/fence-password reset
    say "GRANT SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN, SERVICE_CONNECTION_ADMIN ON *.* TO 'fence'@'localhost';"
    # For the purge of binary logs.
    say "GRANT BINLOG_ADMIN, RELOAD, PROCESS, REPLICATION CLIENT, REPLICATION SLAVE, REPLICATION_SLAVE_ADMIN ON *.* TO 'fence'@'localhost';"
    say "GRANT SELECT ON performance_schema.* TO 'fence'@'localhost';"
    say "GRANT bloodraven_kill TO 'fence'@'localhost';"
    if [ -n "${PROXY_USER:-}" ]; then
        account "$PROXY_USER" % /etc/mysql-accounts/proxy-password reset "$tls"
        say "GRANT PROCESS, SHOW_ROUTINE, TRIGGER ON *.* TO $(quoted "$PROXY_USER")@'%';"
        say "GRANT SELECT ON performance_schema.* TO $(quoted "$PROXY_USER")@'%';"
        # `kubectl bloodraven accounts` grants this role the views of the declared databases.
        say "CREATE ROLE IF NOT EXISTS bloodraven_views;"
        say "GRANT bloodraven_views TO $(quoted "$PROXY_USER")@'%';"
        say "SET DEFAULT ROLE bloodraven_views TO $(quoted "$PROXY_USER")@'%';"
        if [ -n "${APP_DATABASE:-}" ]; then
            grant_on_database "SELECT, SHOW VIEW" "$PROXY_USER"
        fi
    fi
    if [ -n "${VERIFY_USER:-}" ]; then
        account "$VERIFY_USER" % /etc/mysql-accounts/verify-password reset "$tls"
        say "GRANT SELECT, LOCK TABLES, TRIGGER, EVENT ON *.* TO $(quoted "$VERIFY_USER")@'%';"
    fi
    if [ -n "${EXPORTER_USER:-}" ]; then
        account "$EXPORTER_USER" 127.0.0.1 /etc/mysql-accounts/exporter-password reset
        say "ALTER USER $(quoted "$EXPORTER_USER")@'127.0.0.1' WITH MAX_USER_CONNECTIONS 3;"
        say "GRANT PROCESS, REPLICATION CLIENT ON *.* TO $(quoted "$EXPORTER_USER")@'127.0.0.1';"
        say "GRANT SELECT ON performance_schema.* TO $(quoted "$EXPORTER_USER")@'127.0.0.1';"
    fi
    cat /etc/mysql-start/guard.sql
    say "GRANT EVENT ON bloodraven.* TO $controller;"
    say "GRANT SELECT, INSERT, UPDATE ON bloodraven.* TO 'fence'@'localhost';"
} > "$first"

# Create the application's database and account only on a new server, which has no binary log yet. After that, the
# application manages them. mysqld may exit between creating its binary log and running the init file.
[ -e "$data/binlog.index" ] || : > "$new"
if [ -e "$new" ] && [ -n "${APP_DATABASE:-}" ]; then
    {
        say "CREATE DATABASE IF NOT EXISTS \`$APP_DATABASE\` ${APP_DATABASE_OPTIONS:-};"
        if [ -n "${APP_USER:-}" ]; then
            account "$APP_USER" % /etc/mysql-accounts/app-password
            grant_on_database ALL "$APP_USER"
        fi
    } >> "$first"
fi

# mysqld runs the init file before it accepts connections, and stays read-only for all other sessions.
[ $# -gt 0 ] && [ -e "$zones" ] || print_time_zone_sql > "$zones"
cat "$zones" >> "$first"
if [ $# -gt 0 ]; then
    # Keeps a shutdown from confirming commits that no replica has. mysql.extraEnv may preload another library, such as an allocator.
    export LD_PRELOAD="/etc/mysql-start/libbloodraven_shutdown.so${LD_PRELOAD:+ $LD_PRELOAD}"
    export BLOODRAVEN_SHUTDOWN_PASSWORD_FILE=/etc/mysql-accounts/fence-password
    exec "$@"
fi

if [ -d "$data/mysql" ] && [ ! -e "$data/.unfinished" ]; then
    exit 0
fi
say "initializing the data directory"
# Remove the files of an interrupted initialization.
if [ -e "$data/.unfinished" ]; then
    rm -rf "${data:?}"/*
fi
: > "$data/.unfinished"
# An initialization loads no plugins, and would refuse their options.
while IFS= read -r line; do
    case $line in
        clone[_-]* | rpl[_-]semi[_-]sync[_-]*) ;;
        *) say "$line" ;;
    esac
done < /etc/mysql-settings/my.cnf > /run/start/initial.cnf
# mysqld resolves a named default_time_zone before it runs the init file, so a new server needs the zones now.
mysqld --defaults-file=/run/start/initial.cnf --initialize-insecure --skip-log-bin --default-time-zone=SYSTEM --init-file="$zones"
rm "$data/.unfinished"
