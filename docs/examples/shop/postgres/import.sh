#!/bin/sh
# `import.sh OLD NEW` copies the database `postgres` from the host OLD to the host NEW, once.
# OLD becomes read-only first, so that no write is left behind there.
set -eu
old=$1
new=$2
sql() { psql --no-psqlrc --quiet --tuples-only --no-align --set=ON_ERROR_STOP=1 --user=postgres "$@"; }

is_done=$(sql --host="$new" --command="SELECT to_regnamespace('imported') IS NOT NULL")
if [ "$is_done" = t ]; then
    exit 0
fi
sql --host="$old" \
    --command="SET default_transaction_read_only = off" \
    --command="ALTER DATABASE postgres SET default_transaction_read_only = on" \
    --command="SELECT count(pg_terminate_backend(pid, 10000)) FROM pg_stat_activity
               WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
# The transaction commits only if the dump is complete.
{
    echo "BEGIN;"
    pg_dump --host="$old" --user=postgres postgres && echo "CREATE SCHEMA imported; COMMIT;"
} | sql --host="$new"
sql --host="$new" --command="SELECT 'imported'::regnamespace" --command="ANALYZE"
