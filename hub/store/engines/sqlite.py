"""SQLite engine: one file in WAL mode, synced at each commit."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from sqlalchemy.engine import Connection
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from edge.errors import StoreError
from edge.util import files

BUSY_TIMEOUT_MS = 5_000
"""Milliseconds to wait while another process, such as `edge-hub status`, locks the database."""
CORRUPTION_ERRORS = ("malformed", "not a database")  # SQLITE_CORRUPT and SQLITE_NOTADB


class SqliteEngine:
    """The `DatabaseEngine` for an SQLite file."""

    def __init__(self, path: Path) -> None:
        """Open the SQLite file and check its integrity now, rather than fail during a deploy."""
        self.name = str(path)
        self._path = path
        self._engine = sa.create_engine(f"sqlite:///{path}")
        sa.event.listen(self._engine, "connect", _prepare)
        try:
            self._check()
        except StoreError:
            self.close()
            raise

    @contextmanager
    def transaction(self, verb: str) -> Iterator[Connection]:
        """Yield a connection and commit afterwards; failures raise `StoreError`."""
        try:
            with self._engine.connect() as connection:
                yield connection
                connection.commit()
        except (SQLAlchemyError, OSError) as error:
            cause = str(error.orig) if isinstance(error, DBAPIError) else str(error)
            if any(word in cause for word in CORRUPTION_ERRORS):
                raise self._damaged(verb, cause) from error
            advice = "check the disk's free space and permissions"
            raise StoreError(f"cannot {verb} {self.name}: {cause}; {advice}") from error

    def hold_leader_lock(self) -> AbstractContextManager[None]:
        """Take no leader lock: no other machine can use an SQLite file."""
        return nullcontext()

    def begin_snapshot(self, connection: Connection) -> None:
        """Begin a transaction explicitly, because Python's driver begins one only on a write."""
        connection.exec_driver_sql("BEGIN")

    def reset_id_sequence(self, connection: Connection, table: sa.Table) -> None:
        """Leave the id sequence alone: SQLite continues after the highest id by itself."""

    def close(self) -> None:
        self._engine.dispose()

    def _check(self) -> None:
        with self.transaction("open") as connection:
            cause = str(connection.exec_driver_sql("PRAGMA quick_check(1)").scalar())
        if cause != "ok":
            raise self._damaged("open", cause.splitlines()[-1])

    def _damaged(self, verb: str, cause: str) -> StoreError:
        return StoreError(
            f"cannot {verb} {self.name}: the database is damaged ({cause}); stop the "
            f"hub, move {self._path.name}* aside and restore a backup (devices keep "
            "running meanwhile)"
        )


def remove_database(path: Path) -> None:
    """Delete an SQLite database and its WAL files, so that a new database cannot pick them up."""
    for suffix in ("", "-wal", "-shm"):
        files.remove(path.with_name(path.name + suffix))


def _prepare(connection: Any, _record: object) -> None:  # noqa: ANN401 - DB-API
    connection.execute(f"PRAGMA busy_timeout = {BUSY_TIMEOUT_MS}")
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute("PRAGMA synchronous = FULL")
