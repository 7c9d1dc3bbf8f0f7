#!/bin/sh
# Before each start of mysqld: makes the data folder of a new server, and writes what mysqld runs first.
#
# The controllers' and the sidecar's accounts get the passwords of the Secrets anew, so that a changed Secret takes effect with the next
# start. Nothing of it is in the binary log: each site has it by itself, and no site holds a transaction that another one lacks.
set -eu
data=/var/lib/mysql
first=/run/start/first.sql
umask 077

# As it is: some shells' echo reads backslashes.
say() {
    printf '%s\n' "$1"
}

# A text as SQL writes it.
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

# account USER HOST PASSWORD-FILE
account() {
    name="$(quoted "$1")@'$2'"
    password=$(quoted "$(cat "$3")")
    say "CREATE USER IF NOT EXISTS $name IDENTIFIED BY $password;"
    say "ALTER USER $name IDENTIFIED BY $password;"
}

for file in /etc/mysql-controllers/password /etc/mysql-controllers/replication-password \
    /etc/mysql-accounts/root-password /etc/mysql-accounts/fence-password /etc/mysql-accounts/app-password; do
    if [ ! -s "$file" ]; then
        say "$file is missing or empty: look at the Secret that it comes from" >&2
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
    account "$CONTROLLER_USER" % /etc/mysql-controllers/password
    controller="$(quoted "$CONTROLLER_USER")@'%'"
    say "GRANT REPLICATION SLAVE, REPLICATION CLIENT, PROCESS, RELOAD, SYSTEM_VARIABLES_ADMIN, SESSION_VARIABLES_ADMIN, CONNECTION_ADMIN, REPLICATION_SLAVE_ADMIN, SERVICE_CONNECTION_ADMIN, XA_RECOVER_ADMIN, EVENT, SET_ANY_DEFINER, CLONE_ADMIN ON *.* TO $controller;"
    say "GRANT SELECT ON performance_schema.* TO $controller;"
    account "$REPLICATION_USER" % /etc/mysql-controllers/replication-password
    say "GRANT REPLICATION SLAVE, BACKUP_ADMIN ON *.* TO $(quoted "$REPLICATION_USER")@'%';"
    account fence localhost /etc/mysql-accounts/fence-password
    say "GRANT SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN ON *.* TO 'fence'@'localhost';"
    cat /etc/mysql-start/guard.sql
    say "GRANT EVENT ON bloodraven.* TO $controller;"
    say "GRANT SELECT, INSERT, UPDATE ON bloodraven.* TO 'fence'@'localhost';"
} > "$first"

# The application's, until the server has begun to write its binary log: from then on they are the application's own.
if [ ! -e "$data/binlog.index" ] && [ -n "${APP_DATABASE:-}" ]; then
    {
        say "CREATE DATABASE IF NOT EXISTS \`$APP_DATABASE\`;"
        if [ -n "${APP_USER:-}" ]; then
            account "$APP_USER" % /etc/mysql-accounts/app-password
            say "GRANT ALL ON \`$APP_DATABASE\`.* TO $(quoted "$APP_USER")@'%';"
        fi
    } >> "$first"
fi

if [ -d "$data/mysql" ] && [ ! -e "$data/.unfinished" ]; then
    exit 0
fi
say "making the data folder"
# What an interrupted first start has left.
if [ -e "$data/.unfinished" ]; then
    rm -rf "${data:?}"/*
fi
: > "$data/.unfinished"
mysqld --defaults-file=/etc/mysql-start/my.cnf --initialize-insecure --skip-log-bin
rm "$data/.unfinished"
