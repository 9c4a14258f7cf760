#!/bin/sh
# Runs a server and reports its start and its end to the soak test on $SOAK_HOST:$SOAK_PORT.
# After the image's stop signal, "stopped" is reported only when the server has shut down and
# 0.3 s have passed. A container that is killed, or gets another signal, reports nothing.
read -r id </proc/sys/kernel/random/uuid

report() {
    until [ "$(echo "$1 $id $EDGE_NODE $EDGE_SLOT" | nc -w 1 "$SOAK_HOST" "$SOAK_PORT")" = ok ]; do
        sleep 0.2
    done 2>/dev/null
}

stop() {
    # Repeat the signal, which a server that is still starting ignores.
    while [ -n "$server" ] && kill "-$STOP_SIGNAL" "$server" 2>/dev/null; do sleep 0.1; done
    sleep 0.3
    report stopped
    exit 0
}

server=
trap stop "$STOP_SIGNAL"
report started &
"$@" &
server=$!
wait "$server"
code=$?
report exited
exit "$code"
