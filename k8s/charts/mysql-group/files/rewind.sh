#!/bin/sh
# Runs its arguments, which start mysqld. Before that, it asks the sidecar whether the server is a crashed primary whose last
# transactions were never acknowledged. If so, the sidecar saves them, and this script cuts them from the binary log. It
# also gives the server a new UUID, because a reader that has received them would skip later transactions with their GTIDs.
#
# Only this script changes the log, so an answer that comes too late has no effect. In any doubt mysqld starts unchanged.
run=${REWIND_RUN_DIR:-/var/run/mysqld}
logs=${REWIND_BINLOG_DIR:-/var/lib/mysql}
identity=${REWIND_DATA_DIR:-$logs}/auto.cnf
# In tenths of a second: the wait for a sign of the sidecar, and the wait for its answer.
patience=50
limit=300

# Sets verb, size, offset, uuid and file from the answer to this request.
ask() {
    read -r request < /proc/sys/kernel/random/uuid && echo "$request" > "$run/rewind.request" || return
    waited=0
    while [ "$waited" -lt "$patience" ]; do
        if [ -e "$run/rewind.answer" ] && read -r id verb size offset uuid file < "$run/rewind.answer" && [ "$id" = "$request" ]; then
            [ "$verb" = wait ] || return 0
            patience=$limit
        fi
        sleep 0.1
        waited=$((waited + 1))
    done
    return 1
}

if ! ask; then
    echo "rewind: no answer from the sidecar in $run; starting unchanged" >&2
elif [ "$verb" = cut-as ]; then
    log=$logs/${file##*/}
    if [ ! -f "$identity" ]; then
        echo "rewind: $identity does not exist; set REWIND_DATA_DIR to the data directory; starting unchanged" >&2
    elif [ "$(wc -c < "$log")" = "$size" ] &&
        printf '[auto]\nserver-uuid=%s\n' "$uuid" | dd of="$identity" conv=fsync status=none &&
        dd if=/dev/null of="$log" bs=1 seek="$offset" conv=fsync status=none; then
        echo "rewind: truncated $log from $size to $offset bytes; the server_uuid is now $uuid" >&2
    else
        echo "rewind: $log has changed or cannot be truncated; starting without a rewind" >&2
    fi
fi
rm -f "$run/rewind.request"
exec "$@"
