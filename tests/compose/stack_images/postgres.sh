#!/bin/sh
# Starts as root, becomes the user postgres, and runs the seed scripts at the first start only.
set -e
: "${POSTGRES_PASSWORD:?is not set}"
if [ "$(id -u)" = 0 ]; then
    chown -R postgres:postgres "$PGDATA"
    chmod 0700 "$PGDATA"
    exec su postgres -c "PATH=$PATH exec $0"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --no-locale --encoding=UTF8 --auth-local=trust --auth-host=reject
    echo 'host all all all scram-sha-256' >"$PGDATA/pg_hba.conf"
    {
        echo "ALTER ROLE postgres PASSWORD '$POSTGRES_PASSWORD';"
        for script in /docker-entrypoint-initdb.d/*.sql; do
            if [ -e "$script" ]; then cat "$script"; fi
        done
    } | postgres --single --exit_on_error=on postgres >/dev/null
fi
rm -f "$PGDATA/postmaster.pid"
exec postgres -h '*' --unix_socket_directories= --shared_buffers=16MB
