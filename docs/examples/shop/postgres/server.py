"""Runs and configures the local PostgreSQL server, and queries the leader's."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import decisions
import psycopg2  # type: ignore[import-untyped]
from storage import DATA

DatabaseError: type[Exception] = psycopg2.Error
RUN = Path("/var/run/postgresql")
CONFIG = RUN / "recipe.conf"
POSTGRES = ("postgres", "-D", str(DATA), "-c", f"config_file={CONFIG}")
LOCAL = f"host={RUN} user=postgres options='-c synchronous_commit=local -c statement_timeout=0'"
NO_COMMITS = 'FIRST 1 ("no standby")'
POLL_INTERVAL = 0.02
CATCH_UP_TIMEOUT = 1.0
STANDBYS = """
SELECT application_name, sync_priority, (replay_lsn - '0/0')::bigint FROM pg_stat_replication
WHERE state = 'streaming' AND replay_lsn IS NOT NULL
"""
LIMITS = """
SELECT name, setting::int FROM pg_settings WHERE name IN ('max_connections', 'max_wal_senders',
    'max_worker_processes', 'max_prepared_transactions', 'max_locks_per_transaction')
"""
POSITION = """
SELECT (CASE WHEN pg_is_in_recovery()
    THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    ELSE pg_current_wal_flush_lsn() END - '0/0')::bigint
"""


class Standby(NamedTuple):
    """A streaming standby, as the primary sees it."""

    priority: int
    replayed: int


def conninfo(host: str) -> str:
    """Return the options for another replica. A connection to a dead one fails in about 5 s."""
    timeouts = "connect_timeout=2 tcp_user_timeout=5000 keepalives_idle=2 keepalives_interval=1"
    return f"host={host} user=postgres {timeouts}"


def repair_conninfo(host: str) -> str:
    """Return the options for a rewind or a clone, which must outlast a busy disk or network."""
    server_side = "-c wal_sender_timeout=60s -c tcp_keepalives_idle=20 -c tcp_keepalives_interval=5"
    return f"{conninfo(host)} tcp_user_timeout=20000 options='{server_side}'"


@contextmanager
def keeping_wal(host: str) -> Iterator[None]:
    """Make the leader keep its WAL from its last checkpoint on, while this session lasts."""
    slot = "SELECT pg_create_physical_replication_slot('repair_' || pg_backend_pid(), true, true)"
    with closing(psycopg2.connect(repair_conninfo(host))) as connection:
        _execute(connection, slot)
        yield


def query_once(options: str, statement: str, *parameters: object) -> list[Any]:
    with closing(psycopg2.connect(options)) as connection:
        return _execute(connection, statement, *parameters)


def _execute(connection: Any, statement: str, *parameters: object) -> list[Any]:  # noqa: ANN401
    connection.autocommit = True
    with connection.cursor() as cursor:
        cursor.execute(statement, parameters)
        return cursor.fetchall() if cursor.description else []


class Server:
    """The local server. It always starts as a standby."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._connection: Any = None
        self._upstream = ""
        self._synchronous: list[str] | None = None
        """The standbys that commits wait for. With None, they wait for ever."""

    def check(self) -> None:
        """Exit if the image cannot run this data, which a clone would not change."""
        self._write_config()
        version = subprocess.check_output(("postgres", "--version"), text=True).split()[2]
        stored = (DATA / "PG_VERSION").read_text().strip()
        if version.partition(".")[0] != stored:
            raise SystemExit(f"cannot run data of PostgreSQL {stored} with {version}: roll back")
        if subprocess.call((*POSTGRES, "-C", "port"), stdout=subprocess.DEVNULL):
            raise SystemExit("cannot start PostgreSQL: correct postgresql.conf")

    def check_limits(self, host: str) -> None:
        """Exit if the settings are too low for this leader, which a clone would not change."""
        leader = dict(query_once(conninfo(host), LIMITS))
        own = {name: int(subprocess.check_output((*POSTGRES, "-C", name))) for name in leader}
        if low := decisions.find_low_limits(own, leader):
            needed = ", ".join(f"{name} = {value}" for name, value in low.items())
            raise SystemExit(f"cannot follow the leader: postgresql.conf needs at least {needed}")

    def start(self) -> None:
        (DATA / "standby.signal").touch()
        DATA.chmod(0o700)
        for lock in (DATA / "postmaster.pid", RUN / ".s.PGSQL.5432.lock"):
            lock.unlink(missing_ok=True)  # after a power cut, another process may have that ID
        self._write_config()
        self._process = subprocess.Popen(POSTGRES)

    def stop(self) -> None:
        """Shut down cleanly. A primary first sends all its WAL, so it needs no rewind."""
        if self._process:
            self._process.send_signal(signal.SIGINT)
            self._process.wait()
        self._process = None
        self._connection = None

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def is_open(self) -> bool:
        """Return whether the server has recovered far enough to answer queries."""
        lock = DATA / "postmaster.pid"
        return self.is_running() and lock.exists() and lock.read_text().split()[-1:] == ["ready"]

    def query(self, statement: str, *parameters: object) -> list[Any]:
        if self._connection is None or self._connection.closed:
            self._connection = psycopg2.connect(LOCAL)
        return _execute(self._connection, statement, *parameters)

    def position(self) -> int:
        return int(self.query(POSITION)[0][0])

    def follow(self, host: str, copy_id: str) -> None:
        self._upstream = f"{conninfo(host)} application_name={copy_id}"
        self._reload()

    def stop_following(self) -> None:
        self._upstream = ""
        self._reload()

    def is_streaming(self) -> bool:
        """Return whether WAL arrives. A diverged standby connects too, but has a higher LSN."""
        condition = "status = 'streaming' AND latest_end_lsn >= pg_last_wal_replay_lsn()"
        return bool(self.query(f"SELECT 1 FROM pg_stat_wal_receiver WHERE {condition}"))  # noqa: S608

    def promote(self) -> None:
        self.query("SELECT pg_promote(wait => false)")
        while self.query("SELECT pg_is_in_recovery()")[0][0]:
            time.sleep(POLL_INTERVAL)

    def standbys(self) -> dict[str, Standby]:
        return {name: Standby(*values) for name, *values in self.query(STANDBYS)}

    def wait_for(self, standbys: AbstractSet[str] | None) -> None:
        """Make commits wait for all these standbys, or with None for ever."""
        before = self._synchronous
        if standbys == (None if before is None else set(before)):
            return
        self._synchronous = None
        if standbys is not None:
            # New ones come first, so that the priority of every standby changes.
            kept = [name for name in before or () if name in standbys]
            self._synchronous = [*sorted(standbys - set(kept)), *kept]
        self._reload()
        # A new session has the setting once the postmaster has signalled all its children.
        expected = [(self._format_synchronous(),)]
        while query_once(LOCAL, "SHOW synchronous_standby_names") != expected:
            time.sleep(POLL_INTERVAL)
        if before == []:
            # Commits do not wait until the checkpointer has reloaded, which it does at the latest
            # between two checkpoints.
            self.query("CHECKPOINT")
            self.query("CHECKPOINT")
        self._write_marker()  # waiting commits are released only when a standby next replies

    def is_waiting(self) -> bool:
        """Return whether each WAL sender has applied `wait_for`. Any of them releases commits."""
        expected = {name: number for number, name in enumerate(self._synchronous or (), start=1)}
        return all(each.priority == expected.get(name, 0) for name, each in self.standbys().items())

    def find_caught_up(self, names: AbstractSet[str]) -> set[str]:
        """Return the standbys that replay a new WAL record in time, and so have all earlier ones.

        The position of a diverged standby is either too high at first, or never advances.
        """
        before = self.standbys()
        start = self.position()
        pending = {name for name in names if name in before and before[name].replayed <= start}
        target = self._write_marker()
        deadline = time.monotonic() + CATCH_UP_TIMEOUT
        caught_up: set[str] = set()
        while pending and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL)
            standbys = self.standbys()
            pending &= standbys.keys()
            caught_up |= {name for name in pending if standbys[name].replayed >= target}
            pending -= caught_up
        return caught_up

    def _write_marker(self) -> int:
        """Write and flush a WAL record that changes no data; return its position."""
        marker = "SELECT (pg_logical_emit_message(true, 'recipe', '') - '0/0')::bigint"
        return int(self.query(marker)[0][0])

    def _reload(self) -> None:
        self._write_config()
        while self.is_running() and not (DATA / "postmaster.pid").exists():
            time.sleep(POLL_INTERVAL)  # until then, SIGHUP may kill it
        if self._process:
            self._process.send_signal(signal.SIGHUP)

    def _format_synchronous(self) -> str:
        if self._synchronous is None:
            return NO_COMMITS
        names = ", ".join(f'"{name}"' for name in self._synchronous)
        return f"FIRST {len(self._synchronous)} ({names})" if names else ""

    def _write_config(self) -> None:
        """Keep these settings outside the data, which clones and backups copy."""
        draft = CONFIG.with_suffix(".draft")
        draft.write_text(
            f"include '{DATA}/postgresql.conf'\n"
            f"include '{Path(__file__).with_name('postgresql.conf')}'\n"
            f"primary_conninfo = '{self._upstream}'\n"
            f"synchronous_standby_names = '{self._format_synchronous()}'\n"
        )
        draft.replace(CONFIG)


def create_database() -> None:
    options = ("--username=postgres", "--encoding=UTF8", "--data-checksums", "--auth=reject")
    password = os.environ["PGPASSWORD"].encode()
    subprocess.run(
        ("initdb", "-D", DATA, *options, "--pwfile=/dev/stdin"), input=password, check=True
    )
