"""A fleet goes to PostgreSQL and back, by the commands that an operator types."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from edge.api.hub import Event
from hub import cli, settings
from hub.store import connect
from hub.store.credentials import REVOKED_TOKENS
from hub.store.records import WriteBatch
from tests.support import builders, desks, postgres

NOTE = "# the hub of our shops\r\nannounce = false"


@pytest.fixture
def edge_hub(capsys):
    """Runs a command, and returns what it told; the exit code has to be ``code``."""

    def run(state: Path, *words: object, code: int = 0) -> str:
        with pytest.raises(SystemExit) as ended:
            cli.main([*map(str, words), "--state", str(state)])
        said = capsys.readouterr().err
        assert ended.value.code == code, said
        return said

    mask = os.umask(0o022)
    yield run
    os.umask(mask)


@pytest.fixture
async def hub(tmp_path: Path) -> Path:
    """The folder of a hub with a device that runs something."""
    folder, device = tmp_path / "hub", builders.Device("n1")
    folder.mkdir()
    desks.make(folder)
    (folder / "hub.toml").write_text(NOTE)
    async with desks.open_desk(folder) as desk:
        await desks.founded(desk, device)
        desks.report(desk, device)
        await desks.post(desk, builders.signed(builders.deployment()))
        await desk.flush()
    return folder


def opened(state: Path):
    """The database that a hub's settings name."""
    return closing(connect.open_database(settings.load({}, {"state": state})))


def content(state: Path) -> list[str]:
    """Every row, but for the marks of a move."""
    with opened(state) as store:
        rows = [row for _, found in store.rows() for row in found]
    marks = {connect.OWNER_KEY, connect.USAGE_KEY}
    return sorted(repr(row) for row in rows if row.get("key") not in marks)


def test_a_fleet_moves_there_and_back_whole(hub, edge_hub, postgresql) -> None:
    """Row for row; numbers go on, and a second run changes nothing."""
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


def test_a_move_that_lost_its_power_is_done_again(hub, edge_hub, postgresql) -> None:
    """The copy was there, and hub.toml did not name it yet."""
    url, before = postgresql.fresh(), content(hub)
    edge_hub(hub, "move-database", url)
    (hub / "hub.toml").write_text(NOTE)
    assert "holds a hub already" in edge_hub(hub, "move-database", url, code=1)
    postgres.ask(url, "UPDATE meta SET value = 'copy' WHERE key = 'standing'")
    edge_hub(hub, "move-database", url)
    assert content(hub) == before


def test_a_database_that_was_left_overwrites_nothing(hub, edge_hub, postgresql) -> None:
    """An old hub.toml came back."""
    url = postgresql.fresh()
    edge_hub(hub, "move-database", url)
    edge_hub(hub, "move-database", "sqlite")
    (hub / "hub.toml").write_text(f'database = "{url}"')
    assert "holds a hub already" in edge_hub(hub, "move-database", "sqlite", code=1)


def test_a_read_only_database_is_backed_up(hub, edge_hub, postgresql) -> None:
    """That is when people want a backup."""
    url = postgresql.fresh()
    edge_hub(hub, "move-database", url)
    name = url.rpartition("/")[2]
    postgres.ask(url, f"ALTER DATABASE {name} SET default_transaction_read_only = on")
    assert "wrote" in edge_hub(hub, "backup", hub / "backup")
    edge_hub(hub, "status")


def test_hubs_with_other_keys_share_no_database(hub, edge_hub, postgresql) -> None:
    """Whichever command brings them together."""
    url, other, file = postgresql.fresh(), hub.with_name("other"), hub / "backup"
    there = ("--database", url, "--url", "https://127.0.0.1:1")
    assert "it is empty" in edge_hub(hub, "run", *there, code=1)
    edge_hub(other, "init", *there)
    before = content(other)
    edge_hub(hub, "backup", file)
    for words in (("run",), ("status",), ("test-alert",), ("broker", hub / "rules")):
        assert "other keys" in edge_hub(hub, *words, *there, code=1)
    assert "other keys" in edge_hub(hub / "b", "restore", file, *there, code=1)
    assert "holds a hub" in edge_hub(hub, "move-database", url, code=1)
    assert "holds a hub" in edge_hub(hub / "c", "init", *there, code=1)
    assert content(other) == before


def test_a_backup_fills_only_an_empty_database(hub, edge_hub, postgresql) -> None:
    """Where the fleet lives on, it makes a second hub and sets nothing back."""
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
    async with desks.open_desk(hub) as desk:
        await desks.post(desk, builders.signed(builders.integration()))
    edge_hub(hub, "move-database", postgresql.fresh())
    file, token = hub / "backup", builders.integration().token
    edge_hub(hub, "backup", file)
    for name, target in (("second", ()), ("new", ("--database", postgresql.fresh()))):
        output = edge_hub(hub / name, "restore", file, *target)
        with opened(hub / name) as store:
            is_revoked = token in store.meta().get(REVOKED_TOKENS, "")
        assert is_revoked == ("prometheus" in output) == bool(target)


def test_wrong_words_about_a_server_get_a_sentence(hub, edge_hub, postgresql) -> None:
    """TLS is switched on in hub.toml, and other hubs need an address to come to."""
    url = postgresql.fresh()
    edge_hub(hub, "move-database", url)
    assert "edit" in edge_hub(hub, "move-database", f"{url}?sslmode=prefer", code=1)
    assert "cannot listen on 'a..b'" in edge_hub(hub, "run", "--listen=a..b", code=1)
