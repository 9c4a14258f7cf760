"""Moving a fleet to PostgreSQL and back with `edge-hub` commands."""

import sqlite3
from contextlib import closing
from pathlib import Path

from edge.api.hub import Event
from hub import settings
from hub.store import connect
from hub.store.credentials import REVOKED_TOKENS_DB_KEY
from hub.store.records import WriteBatch
from tests.hub import hub_commands
from tests.hub.hub_commands import NOTE
from tests.support import builders, offline_hub, postgres

edge_hub = hub_commands.edge_hub
hub = hub_commands.hub


def opened(state: Path):
    """The database that a hub's settings name."""
    return closing(connect.open_database(settings.load({}, {"state": state})))


def content(state: Path) -> list[str]:
    """Return every row except the markers that a move writes."""
    with opened(state) as store:
        rows = [row for _, batch in store.dump_rows() for row in batch]
    marks = {connect.OWNER_META_KEY, connect.DB_STATUS_META_KEY}
    return sorted(repr(row) for row in rows if row.get("key") not in marks)


def test_move_to_postgres_and_back_keeps_every_row(hub, edge_hub, postgresql) -> None:
    url = postgresql.fresh()
    for target in (url, url, "sqlite", url, postgresql.fresh()):
        before = content(hub)
        edge_hub(hub, "move-database", target)
        assert content(hub) == before
        with opened(hub) as store:
            store.commit(WriteBatch(events=(Event(at=1, kind="k", subject="", text="new"),)))
            assert store.events(None, 1)[0].text == "new"
    assert (hub / "hub.toml").read_text().splitlines()[:2] == NOTE.splitlines()
    for left in (url, "sqlite"):
        assert "was moved" in edge_hub(hub, "run", "--database", left, code=1)


def test_interrupted_move_can_be_repeated(hub, edge_hub, postgresql) -> None:
    url, before = postgresql.fresh(), content(hub)
    edge_hub(hub, "move-database", url)
    (hub / "hub.toml").write_text(NOTE)
    assert "already contains a hub" in edge_hub(hub, "move-database", url, code=1)
    postgres.execute_sql(url, "UPDATE meta SET value = 'copy' WHERE key = 'standing'")
    edge_hub(hub, "move-database", url)
    assert content(hub) == before


def test_abandoned_database_cannot_overwrite_the_current_one(hub, edge_hub, postgresql) -> None:
    url = postgresql.fresh()
    edge_hub(hub, "move-database", url)
    edge_hub(hub, "move-database", "sqlite")
    (hub / "hub.toml").write_text(f'database = "{url}"')
    assert "already contains a hub" in edge_hub(hub, "move-database", "sqlite", code=1)


def test_backs_up_a_read_only_database(hub, edge_hub, postgresql) -> None:
    url = postgresql.fresh()
    edge_hub(hub, "move-database", url)
    name = url.rpartition("/")[2]
    postgres.execute_sql(url, f"ALTER DATABASE {name} SET default_transaction_read_only = on")
    assert "wrote" in edge_hub(hub, "backup", hub / "backup")
    edge_hub(hub, "status")


def test_hubs_with_different_keys_cannot_share_a_database(hub, edge_hub, postgresql) -> None:
    url, other, file = postgresql.fresh(), hub.with_name("other"), hub / "backup"
    there = ("--database", url, "--url", "https://127.0.0.1:1")
    assert "it is empty" in edge_hub(hub, "run", *there, code=1)
    edge_hub(other, "init", *there)
    before = content(other)
    edge_hub(hub, "backup", file)
    for arguments in (("run",), ("status",), ("test-alert",), ("broker", hub / "rules")):
        assert "other keys" in edge_hub(hub, *arguments, *there, code=1)
    assert "other keys" in edge_hub(hub / "b", "restore", file, *there, code=1)
    assert "already contains a hub" in edge_hub(hub, "move-database", url, code=1)
    assert "already contains a hub" in edge_hub(hub / "c", "init", *there, code=1)
    assert content(other) == before


def test_restore_fills_only_an_empty_database(hub, edge_hub, postgresql) -> None:
    edge_hub(hub, "move-database", postgresql.fresh())
    file, before = hub / "backup", content(hub)
    edge_hub(hub, "backup", file)
    with opened(hub) as store:
        store.commit(WriteBatch(meta={"newer": "yes"}))
    edge_hub(hub / "second", "restore", file)
    assert content(hub / "second") == content(hub) != before
    for name, target in (("a", postgresql.fresh()), ("b", "sqlite")):
        edge_hub(hub / name, "restore", file, "--database", target, "--keep-access")
        assert content(hub / name) == before


async def test_only_a_restore_that_fills_the_database_revokes_tokens(
    hub, edge_hub, postgresql
) -> None:
    """Adding a second hub must not cut off the fleet's monitoring."""
    async with offline_hub.open_writer(hub) as writer:
        await offline_hub.post(writer, builders.signed(builders.integration()))
    edge_hub(hub, "move-database", postgresql.fresh())
    file, token = hub / "backup", builders.integration().token
    edge_hub(hub, "backup", file)
    for name, target in (("second", ()), ("new", ("--database", postgresql.fresh()))):
        output = edge_hub(hub / name, "restore", file, *target)
        with opened(hub / name) as store:
            is_revoked = token in store.meta().get(REVOKED_TOKENS_DB_KEY, "")
        assert is_revoked == ("prometheus" in output) == bool(target)


def test_reports_a_move_to_the_same_database_and_a_bad_listen_address(
    hub, edge_hub, postgresql
) -> None:
    url = postgresql.fresh()
    edge_hub(hub, "move-database", url)
    assert "edit" in edge_hub(hub, "move-database", f"{url}?sslmode=prefer", code=1)
    assert "cannot listen on 'a..b'" in edge_hub(hub, "run", "--listen=a..b", code=1)


def test_a_restore_says_whether_it_restored_metrics(hub, edge_hub):
    file = hub / "backup"
    edge_hub(hub, "backup", file)
    history = hub / "backup.metrics"
    history.unlink(missing_ok=True)
    assert "no metrics were restored" in edge_hub(hub / "without", "restore", file)
    with closing(sqlite3.connect(history)) as connection:
        connection.execute("CREATE TABLE series (sensor)")
    assert f"restored the metrics from {history}" in edge_hub(hub / "with", "restore", file)
