#!/bin/sh
# Runs its arguments, which start mysqld. Settings with which mysqld has started are saved on the data volume. If it does not
# start with new settings, the restarted container uses the saved ones, so a typo cannot keep an evicted server down.
#
# Only a real start can judge settings: `mysqld --validate-config` knows neither components nor time zones.
set -u
run=${SETTINGS_RUN_DIR:-/run/start}
saved=${SETTINGS_STATE_DIR:-/var/lib/mysql-start}/accepted-settings
report=${SETTINGS_REPORT:-/dev/termination-log}
# Exists while this pod's settings have been tried without success.
tried=$run/tried-settings
# `kubectl bloodraven rollout` stops if a container's last termination message is this one.
rejection="mysqld did not start with the new settings"

# Prints the argument as a word of the shell.
quoted() {
    rest=$1
    printf "'"
    while [ "${rest#*\'}" != "$rest" ]; do
        printf '%s' "${rest%%\'*}'\\''"
        rest=${rest#*\'}
    done
    printf "%s'" "$rest"
}

# Runs a function in the background as soon as mysqld accepts connections. mysqld replaces this shell, and keeps its process ID.
when_started() {
    ( (
        until mysqladmin --no-defaults --socket=/run/mysqld/mysqld.sock --connect-timeout=3 ping; do
            kill -0 $$ || exit
            sleep 1
        done
        # A later container's mysqld may have responded, with other settings.
        kill -0 $$ && "$1"
    ) > /dev/null 2>&1 & )
}

# Prints what is saved for the content of an option file.
describe() {
    printf '%s\n' "options=$(quoted "$1") arguments=$(quoted "$arguments") # complete"
}

save() {
    describe "$options" | dd of="$saved" conv=fsync status=none
}

# A rollout changes the option file after the running server has taken its settings, and a later fallback must not undo them.
follow() {
    while sleep 5 && kill -0 $$; do
        if current=$(cat "$file") && [ "$current" != "$options" ]; then
            options=$current
            save
        fi
    done
}

accept() {
    : > "$report"
    rm -f "$tried"
    save
    follow
}

mark_tried() {
    : > "$tried"
}

command= file= options= arguments= identity=
for word; do
    case $word in
        --defaults-file=*) file=${word#*=} options=$(cat "${word#*=}") ;;
        --init-file=* | --server-id=* | --report-host=* | --admin-address=* | --admin-port=*) identity="$identity $(quoted "$word")" ;;
        --*) arguments="$arguments $(quoted "$word")" ;;
        *) command="$command $(quoted "$word")" ;;
    esac
done
wanted=$(describe "$options")
accepted=$(cat "$saved" 2> /dev/null)

case $accepted in
    "$wanted")
        when_started follow
        exec "$@"
        ;;
    *" # complete")
        # Written in advance, because nothing runs after mysqld has exited.
        echo "$rejection" > "$report"
        if [ -e "$tried" ]; then
            echo "settings: $rejection; starting it with the previous ones" >&2
            # If these fail too, the cause lies elsewhere, and the new ones get another attempt.
            rm "$tried"
            when_started mark_tried
            eval "$accepted"
            printf '%s\n' "$options" > "$run/previous.cnf"
            eval "exec $command --defaults-file=\"\$run/previous.cnf\" $arguments $identity"
        fi
        mark_tried
        ;;
esac
when_started accept
exec "$@"
