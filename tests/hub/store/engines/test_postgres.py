"""What only a server can do to a hub, on a real one."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from edge.errors import ConfigError, StoreAway, StoreError
from edge.lab import programs
from edge.lab.servers.postgresql import PASSWORD_FILE, UNSHARE_PREFIX
from hub import settings
from hub.store.database import Database
from hub.store.engines.postgres import PostgresEngine
from hub.store.records import WriteBatch
from tests.support import postgres
from tests.support.hubs import free_port
from tests.support.labs import wait

NONE = Path("/nonexistent")
OTHERS_END = """SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
    WHERE datname = current_database() AND pid != pg_backend_pid()"""


def test_who_lost_the_lock_never_writes_again(postgresql) -> None:
    """SQLAlchemy would connect anew at the second try."""
    url = postgresql.fresh()
    with closing(Database(first := PostgresEngine(url, NONE))) as store:
        assert first.try_lock()
        with closing(PostgresEngine(url, NONE)) as second:
            assert not second.try_lock()
        postgres.ask(url, OTHERS_END)
        for _ in range(3):
            with pytest.raises(StoreAway, match="cannot write"):
                store.commit(WriteBatch(meta={"late": "yes"}))
    assert postgres.ask(url, "SELECT * FROM meta") == []


def test_tables_do_not_change_under_a_leader(postgresql) -> None:
    """A newer hub waits until the older one is stopped."""
    url = postgresql.fresh()
    with closing(PostgresEngine(url, NONE)) as older:
        assert older.try_lock()
        with pytest.raises(StoreAway, match="stop every other hub"):
            Database(PostgresEngine(url, NONE))


def test_commits_wait_for_the_disk_whatever_the_server_prefers(postgresql) -> None:
    """What was accepted is never lost."""
    url = f"{postgresql.fresh()}?options=-csynchronous_commit%3Doff"
    with closing(PostgresEngine(url, NONE)) as ours, ours.transaction("read") as raw:
        assert raw.exec_driver_sql("SHOW synchronous_commit").scalar() == "on"


def test_a_database_that_cannot_keep_every_text_is_refused(postgresql) -> None:
    """Now, and not at the first event with an arrow in it."""
    with pytest.raises(StoreError, match="LATIN1; recreate it"):
        PostgresEngine(postgresql.fresh("ENCODING LATIN1 TEMPLATE template0"), NONE)


def test_the_password_may_be_in_a_file(postgresql, tmp_path: Path) -> None:
    """Under systemd the hub has no home for a .pgpass."""
    url, file = settings.without_password(postgresql.url()), tmp_path / "pgpass"
    with pytest.raises(StoreAway, match="in `pgpass`"):
        PostgresEngine(url, file)
    file.touch(mode=0o600)
    file.write_text(f"*:*:*:*:{(postgresql.folder / PASSWORD_FILE).read_text()}\n")
    PostgresEngine(url, file).close()


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://tutti:s3cret@HERE/postgres",
        "postgresql://tutti@HERE/postgres?password=s3cret",
        "postgresql://tutti:s3cret%zz@HERE/postgres",
        "postgresql://tutti:a@s3cret@HERE/postgres",
        "postgresql://tutti:s3cret/b@HERE/postgres",
        "mysql://tutti:s3cret@HERE/postgres",
        "host=HERE password=s3cret",
    ],
)
def test_no_error_repeats_a_password(postgresql, url: str) -> None:
    """Errors go to logs, and to whoever asks the API."""
    url = url.replace("HERE", f"127.0.0.1:{postgresql.port}")
    with pytest.raises(ConfigError, match="cannot") as caught:
        PostgresEngine(settings.parse_database_url(url, "hub.toml"), NONE)
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_a_pooler_is_refused(postgresql, tmp_path: Path, mode: str) -> None:
    """It would keep the lock of a dead hub, or lend it to a second one."""
    port, password = free_port(), (postgresql.folder / PASSWORD_FILE).read_text()
    behind = f"host=127.0.0.1 port={postgresql.port} user=tutti password={password}"
    (tmp_path / "ini").write_text(
        f"[databases]\npostgres = {behind}\n[pgbouncer]\npool_mode = {mode}\n"
        f"listen_addr = 127.0.0.1\nlisten_port = {port}\n"
        "auth_type = any\nunix_socket_dir =\n"
    )
    nobody = UNSHARE_PREFIX if os.geteuid() == 0 else ()
    words = (*nobody, programs.find_program("pgbouncer"), str(tmp_path / "ini"))
    url = f"postgresql://tutti@127.0.0.1:{port}/postgres"
    with (
        postgres.running(words, tmp_path / "log", url),
        pytest.raises(StoreError, match="pooler is in between"),
    ):
        PostgresEngine(url, NONE)


def test_who_waits_for_the_server_is_not_silent(postgresql) -> None:
    """A follower would end a leader for a slow disk; it gives up by itself."""
    url = postgresql.fresh()
    with (
        closing(PostgresEngine(url, NONE)) as slow,
        closing(PostgresEngine(url, NONE)) as other,
        ThreadPoolExecutor() as threads,
    ):

        def write() -> None:
            with slow.transaction("write") as raw:
                raw.exec_driver_sql("SELECT pg_sleep(30)")

        slow.register_hub("slow:1")
        assert other.hub_sessions() == other.hub_sessions()
        writing = threads.submit(write)
        asleep = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        wait(lambda: postgres.ask(url, asleep), "its statement")
        assert other.hub_sessions() != other.hub_sessions()
        slow.abort()
        assert isinstance(writing.exception(), StoreAway)
