"""PostgreSQL engine, shared by several hubs, with the lock for leader election.

One connection holds the leader's advisory lock and does all writes. It never
reconnects, so a hub that lost the lock cannot write (fencing). Both ends use TCP
keepalive, so a machine that loses power loses the lock in seconds, not in two hours.
This is the only module that imports psycopg.
"""

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psycopg
import sqlalchemy as sa
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy.engine import Connection
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from edge.errors import StoreAway, StoreError
from edge.mqtt import dial
from hub.settings import redact_database_url
from hub.store.records import HubDbSession

LEADER_LOCK_ID = 0x74757474
"""The id of the leader's advisory lock: "tutt" in ASCII."""
TCP_TIMEOUT_MS = 4000
"""Milliseconds without a TCP acknowledgement until hub or PostgreSQL drops the connection."""
CLIENT_CONNECTION_OPTIONS = {
    "connect_timeout": 3,
    "target_session_attrs": "read-write",  # of several hosts, the primary
    "client_encoding": "utf8",
    "keepalives_idle": 1,
    "keepalives_interval": 1,
    "tcp_user_timeout": TCP_TIMEOUT_MS,
}
"""Default connection options; the database URL can override them."""
SERVER_OPTIONS = {
    "tcp_keepalives_idle": 1,
    "tcp_keepalives_interval": 1,
    "tcp_keepalives_count": 3,
    "tcp_user_timeout": TCP_TIMEOUT_MS,
}
APPLICATION_NAME_PREFIX = "edge-hub "
HUB_SESSIONS_QUERY = """
SELECT pid, application_name, extract(epoch FROM backend_start)::float8,
    coalesce(extract(epoch FROM
        CASE WHEN state = 'active' AND wait_event_type IS DISTINCT FROM 'Client'
        THEN now() ELSE state_change END), 0)::float8,
    pid IN (SELECT pid FROM pg_locks
        WHERE locktype = 'advisory' AND objid::bigint = %s AND granted)
FROM pg_stat_activity
WHERE datname = current_database() AND usename = session_user
    AND starts_with(application_name, %s)
ORDER BY backend_start
"""
"""SQL that lists the connected hubs. It reads only statistics, so it works on a full disk.

A hub whose query is still running counts as active.
"""
HINTS_BY_ERROR_TEXT = {
    "No space left": "free up space on the database server's disk",
    "read-only": "make the database writable, or connect to the primary server",
    "password": "check the user and the password in the database URL or the `pgpass` file",
    "permission denied": "make the hub's user the owner of the database",
    "does not exist": "create the user and the database first",
}


class PostgresEngine:
    """The `DatabaseEngine` for PostgreSQL; a lock serialises access by threads."""

    def __init__(self, url: str, passwords: Path, *, writes: bool = True) -> None:
        """Connect; ``passwords`` is an optional file in ``.pgpass`` format."""
        self.name = redact_database_url(url)
        self._mutex = threading.RLock()
        try:
            options: dict[str, Any] = {**CLIENT_CONNECTION_OPTIONS, **conninfo_to_dict(url)}
        except psycopg.Error:  # its message would contain the password
            advice = "check the URL's options after `?`, and percent-encode the password"
            raise StoreError(f"cannot read {self.name}: {advice}") from None
        # Never use root's .pgpass: a command would then work while the service fails.
        options.setdefault("passfile", str(passwords))
        with self._translate_errors("reach"):
            try:
                self._raw = psycopg.connect(**options)
            except psycopg.OperationalError as error:
                if writes or "read-only" not in str(error):
                    raise
                options["target_session_attrs"] = "any"
                self._raw = psycopg.connect(**options)
        self._socket = socket.socket(fileno=os.dup(self._raw.fileno()))
        self._engine = sa.create_engine(
            "postgresql+psycopg://", creator=lambda: self._raw, poolclass=sa.StaticPool
        )
        try:
            self._prepare()
        except StoreError:
            self.close()
            raise

    @contextmanager
    def transaction(self, verb: str) -> Iterator[Connection]:
        """Yield the connection and commit afterwards; failures raise `StoreAway`."""
        with self._mutex, self._translate_errors(verb), self._engine.connect() as connection:
            yield connection
            connection.commit()

    def try_acquire_leader_lock(self) -> bool:
        """Take the leader lock if it is free; return whether this hub holds it."""
        return bool(self._query("SELECT pg_try_advisory_lock(%s)", LEADER_LOCK_ID)[0][0])

    @property
    def local_socket_address(self) -> str:
        """Return the local address of the connection, or "" for a Unix socket."""
        return dial.local_address(self._socket)

    def register_hub(self, address: str) -> None:
        """Publish this hub's API address to the other hubs."""
        name = APPLICATION_NAME_PREFIX + address
        self._query("SELECT set_config('application_name', %s, false)", name)

    def hub_sessions(self) -> tuple[HubDbSession, ...]:
        """Return the hubs connected to the database. The query is also this hub's heartbeat."""
        rows = self._query(HUB_SESSIONS_QUERY, LEADER_LOCK_ID, APPLICATION_NAME_PREFIX)
        return tuple(
            HubDbSession(
                pid=process,
                address=name.removeprefix(APPLICATION_NAME_PREFIX),
                since=since,
                last_seen=last_seen,
                has_lock=has_lock,
            )
            for process, name, since, last_seen, has_lock in rows
        )

    def terminate_session(self, session: HubDbSession) -> None:
        """Terminate another hub's database connection, which releases its leader lock."""
        self._query("SELECT pg_terminate_backend(%s)", session.pid)

    @contextmanager
    def hold_leader_lock(self) -> Iterator[None]:
        """Stop any hub from becoming leader; raise `StoreAway` if there is a leader already."""
        if not self.try_acquire_leader_lock():
            raise StoreAway(f"cannot lock {self.name}: it is in use; stop every other hub first")
        try:
            yield
        finally:
            with suppress(StoreAway):  # the lock was released with the connection
                self._query("SELECT pg_advisory_unlock(%s)", LEADER_LOCK_ID)

    def begin_snapshot(self, connection: Connection) -> None:
        """Make a transaction read one consistent snapshot."""
        connection.exec_driver_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")

    def reset_id_sequence(self, connection: Connection, table: sa.Table) -> None:
        """Set a table's id sequence to its highest id."""
        sequence = sa.func.pg_get_serial_sequence(table.name, "id")
        connection.execute(sa.select(sa.func.setval(sequence, sa.func.max(table.c.id))))

    def abort(self) -> None:
        """Shut down the socket, interrupting any thread that is waiting on it."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the database connection, which releases the leader lock."""
        with self._mutex:
            self._engine.dispose()
            self._raw.close()
            self._socket.close()

    def _prepare(self) -> None:
        ((process, encoding, synchronous),) = self._query(
            "SELECT pg_backend_pid(), current_setting('server_encoding'),"
            " current_setting('synchronous_commit')"
        )
        if process != self._raw.info.backend_pid:  # a pooler reports its own PID
            problem = "hub leader election does not work through a connection pooler"
            advice = "use PostgreSQL's own port; each hub needs one connection"
            raise StoreError(f"cannot use {self.name}: {problem}; {advice}")
        if encoding not in {"UTF8", "SQL_ASCII"}:
            advice = "recreate the database: createdb --encoding UTF8 --template template0"
            raise StoreError(f"cannot use {self.name}: its encoding is {encoding}; {advice}")
        durable = {"synchronous_commit": "on"} if synchronous == "off" else {}
        for name, value in (*SERVER_OPTIONS.items(), *durable.items()):
            self._query("SELECT set_config(%s, %s, false)", name, str(value))

    def _query(self, sql: str, *values: object) -> list[tuple[Any, ...]]:
        with self._mutex, self._translate_errors("query"), self._raw.transaction():
            return self._raw.execute(sql, values).fetchall()

    @contextmanager
    def _translate_errors(self, verb: str) -> Iterator[None]:
        try:
            yield
        except (SQLAlchemyError, psycopg.Error) as error:
            full = str(error.orig if isinstance(error, DBAPIError) else error)
            cause = " ".join(full.partition("\n")[0].split())
            matches = (hint for pattern, hint in HINTS_BY_ERROR_TEXT.items() if pattern in cause)
            advice = next(matches, "check that PostgreSQL is running, and read its log")
            raise StoreAway(f"cannot {verb} {self.name}: {cause}; {advice}") from error
