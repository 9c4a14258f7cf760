"""A database that several hubs share: PostgreSQL, and the only import of psycopg.

One connection holds the leader's lock and does all writes, and it is never made anew:
who lost the lock cannot write. Both ends ask whether the other is still there, so that
a machine without power loses the lock after seconds and not after two hours.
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
from hub.settings import without_password
from hub.store.records import Seat

LOCK = 0x74757474
"""The number of the leader's advisory lock: "tutt"."""
SILENT_FOR = 4000
"""Milliseconds until each end takes the other one's machine for gone."""
OUR_END = {
    "connect_timeout": 3,
    "target_session_attrs": "read-write",  # of several hosts, the primary
    "client_encoding": "utf8",
    "keepalives_idle": 1,
    "keepalives_interval": 1,
    "tcp_user_timeout": SILENT_FOR,
}
"""Unless the address says otherwise."""
ITS_END = {
    "tcp_keepalives_idle": 1,
    "tcp_keepalives_interval": 1,
    "tcp_keepalives_count": 3,
    "tcp_user_timeout": SILENT_FOR,
}
CALLED = "edge-hub "
SEATS = """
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
"""Who is there, by what the server knows anyway: a full disk does not hide it.
Who waits for the server is not silent."""
ADVICE = {
    "No space left": "make room on its disk",
    "read-only": "let it be written, or name its primary",
    "password": "check the user, and the password in the address or in `pgpass`",
    "permission denied": "make the hub's user the owner of the database",
    "does not exist": "make user and database first",
}


class Postgres:
    """Implements `hub.store.database.Engine`; threads take turns."""

    def __init__(self, url: str, passwords: Path, *, writes: bool = True) -> None:
        """Connect; ``passwords`` is read as libpq reads ``.pgpass``, if it is there."""
        self.name = without_password(url)
        self._turn = threading.RLock()
        try:
            given: dict[str, Any] = {**OUR_END, **conninfo_to_dict(url)}
        except psycopg.Error:  # its words repeat the password
            advice = "check what follows `?`, and write signs in a password as %XX"
            raise StoreError(f"cannot read {self.name}: {advice}") from None
        # Never root's own: a command would work where the hub's unit does not.
        given.setdefault("passfile", str(passwords))
        with self._errors("reach"):
            try:
                self._raw = psycopg.connect(**given)
            except psycopg.OperationalError as error:
                if writes or "read-only" not in str(error):
                    raise
                self._raw = psycopg.connect(**given | {"target_session_attrs": "any"})
        self._line = socket.socket(fileno=os.dup(self._raw.fileno()))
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
        """Give the connection, and commit; what fails is a `StoreAway`."""
        with self._turn, self._errors(verb), self._engine.connect() as connection:
            yield connection
            connection.commit()

    def lock(self) -> bool:
        """Take the leader's lock if it is free; return whether we have it."""
        return bool(self._ask("SELECT pg_try_advisory_lock(%s)", LOCK)[0][0])

    @property
    def own_address(self) -> str:
        """Return this machine's address towards the server, "" on a Unix socket."""
        return dial.own_address(self._line)

    def sit_down(self, address: str) -> None:
        """Let other hubs know where this one's API is."""
        self._ask("SELECT set_config('application_name', %s, false)", CALLED + address)

    def seats(self) -> tuple[Seat, ...]:
        """Return the hubs that are connected; asking is our own sign of life."""
        return tuple(
            Seat(
                process=process,
                address=name.removeprefix(CALLED),
                since=since,
                heard_at=heard_at,
                has_lock=has_lock,
            )
            for process, name, since, heard_at, has_lock in self._ask(
                SEATS, LOCK, CALLED
            )
        )

    def oust(self, seat: Seat) -> None:
        """End another hub's connection, and its lock with it."""
        self._ask("SELECT pg_terminate_backend(%s)", seat.process)

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Keep every hub from leading meanwhile; raise `StoreAway` if one does."""
        if not self.lock():
            problem = f"cannot change all of {self.name}: another hub leads there"
            raise StoreAway(f"{problem}; stop every other hub first")
        try:
            yield
        finally:
            with suppress(StoreAway):  # then it went with the connection
                self._ask("SELECT pg_advisory_unlock(%s)", LOCK)

    def hold_still(self, connection: Connection) -> None:
        """Have a transaction see one moment."""
        connection.exec_driver_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")

    def count_on(self, connection: Connection, table: sa.Table) -> None:
        """Set a table's sequence behind its rows."""
        sequence = sa.func.pg_get_serial_sequence(table.name, "id")
        connection.execute(sa.select(sa.func.setval(sequence, sa.func.max(table.c.id))))

    def sever(self) -> None:
        """End the connection under whoever waits for its answer."""
        with suppress(OSError):
            self._line.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End the connection, and the lock with it."""
        with self._turn:
            self._engine.dispose()
            self._raw.close()
            self._line.close()

    def _prepare(self) -> None:
        ((process, encoding, synchronous),) = self._ask(
            "SELECT pg_backend_pid(), current_setting('server_encoding'),"
            " current_setting('synchronous_commit')"
        )
        if process != self._raw.info.backend_pid:  # a pooler names one of its own
            problem = "a pooler is in between, and would hand the lock to others"
            advice = "name PostgreSQL's own port; each hub needs one connection"
            raise StoreError(f"cannot use {self.name}: {problem}; {advice}")
        if encoding not in {"UTF8", "SQL_ASCII"}:
            advice = "make it anew: createdb --encoding UTF8 --template template0"
            raise StoreError(f"cannot use {self.name}: it keeps {encoding}; {advice}")
        durable = {"synchronous_commit": "on"} if synchronous == "off" else {}
        for name, value in (*ITS_END.items(), *durable.items()):
            self._ask("SELECT set_config(%s, %s, false)", name, str(value))

    def _ask(self, question: str, *values: object) -> list[tuple[Any, ...]]:
        with self._turn, self._errors("ask"), self._raw.transaction():
            return self._raw.execute(question, values).fetchall()

    @contextmanager
    def _errors(self, verb: str) -> Iterator[None]:
        try:
            yield
        except (SQLAlchemyError, psycopg.Error) as error:
            whole = str(error.orig if isinstance(error, DBAPIError) else error)
            said = " ".join(whole.partition("\n")[0].split())
            found = (advice for sign, advice in ADVICE.items() if sign in said)
            advice = next(found, "see that PostgreSQL runs, and read its log")
            raise StoreAway(f"cannot {verb} {self.name}: {said}; {advice}") from error
