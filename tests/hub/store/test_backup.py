import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from edge.errors import ConfigError, StoreError
from hub.keys import identity
from hub.store import backup
from hub.store.database import Database
from hub.store.records import WriteBatch
from tests.support import desks

NOBODY = 61184
"""The first user id that systemd gives to a unit with ``DynamicUser=yes``."""


@pytest.fixture
def database(tmp_path: Path) -> Path:
    """The database of a hub with a word in it."""
    made = tmp_path / "hub" / "hub.db"
    made.parent.mkdir(mode=0o700)
    desks.make(made.parent)
    store = Database(made)
    store.commit(WriteBatch(meta={"said": "first"}))
    store.close()
    return made


@pytest.fixture
def target(tmp_path: Path) -> Path:
    """Where the backup goes."""
    return tmp_path / "hub.backup"


def said(database: Path) -> str:
    """The word in a hub's database."""
    store = Database(database)
    word = store.meta()["said"]
    store.close()
    return word


def test_a_backup_makes_the_same_hub_again(database, target, tmp_path):
    """Keys, certificate and database."""
    backup.write_backup(database, target)
    again = tmp_path / "again" / "hub.db"
    backup.restore_backup(target, again, backup.read_files(target))
    before, after = (identity.load(each.parent) for each in (database, again))
    assert (after.key.public, after.server) == (before.key.public, before.server)
    assert said(again) == "first"


def test_a_backup_is_made_while_the_hub_writes(database, target):
    """What was committed is in it, though it is in the journal only."""
    running = Database(database)
    running.commit(WriteBatch(meta={"said": "second"}))
    backup.write_backup(database, target)
    running.close()
    with closing(sqlite3.connect(target)) as made:
        rows = dict(made.execute("SELECT key, value FROM meta"))
    assert rows["said"] == "second"


def test_nobody_else_reads_a_backup(database, target):
    """Whatever the shell's umask says."""
    before = os.umask(0)
    try:
        backup.write_backup(database, target)
    finally:
        os.umask(before)
    assert target.stat().st_mode & 0o777 == 0o600


def test_a_restored_database_holds_no_keys(database, target, tmp_path):
    """Not even in pages that nothing uses any more."""
    backup.write_backup(database, target)
    again = tmp_path / "again" / "hub.db"
    backup.restore_backup(target, again, backup.read_files(target))
    key = (database.parent / identity.KEY).read_bytes()
    assert key in target.read_bytes()
    assert key not in again.read_bytes()


def test_the_next_backup_takes_the_place_of_the_last(database, target):
    """One line in a crontab is enough."""
    backup.write_backup(database, target)
    store = Database(database)
    store.commit(WriteBatch(meta={"said": "later"}))
    store.close()
    backup.write_backup(database, target)
    assert list(target.parent.glob(".backup-*")) == []
    with closing(sqlite3.connect(target)) as made:
        assert dict(made.execute("SELECT key, value FROM meta"))["said"] == "later"


@pytest.mark.parametrize("name", ["notes.txt", "hub/hub.db", "hub/hub.key"])
def test_a_backup_takes_nothing_elses_place(database, tmp_path, name):
    """A slip of the finger must not cost the hub."""
    path = tmp_path / name
    if not path.exists():
        path.write_text("mine")
    before = path.read_bytes()
    with pytest.raises(StoreError, match="not a backup of this hub"):
        backup.write_backup(database, path)
    assert path.read_bytes() == before


def test_another_hubs_backup_stays(database, target, tmp_path):
    """Two hubs, one backup disk."""
    other = tmp_path / "other" / "hub.db"
    other.parent.mkdir()
    desks.make(other.parent)
    Database(other).close()
    backup.write_backup(other, target)
    with pytest.raises(StoreError, match="not a backup of this hub"):
        backup.write_backup(database, target)


def test_a_hub_is_not_restored_over_another(database, target):
    """Its fleet would be lost."""
    backup.write_backup(database, target)
    with pytest.raises(ConfigError, match="there is one already"):
        backup.restore_backup(target, database, backup.read_files(target))


@pytest.mark.parametrize("content", [b"", b"text", b"SQLite format 3\x00" + bytes(99)])
def test_what_is_no_backup_restores_nothing(target, content):
    """Named before anything is written."""
    target.write_bytes(content)
    with pytest.raises(StoreError, match="not a hub backup, or is damaged"):
        backup.read_files(target)


def test_a_hubs_database_alone_is_no_backup(database):
    """It has no keys."""
    with pytest.raises(StoreError, match="not a hub backup"):
        backup.read_files(database)


def test_a_missing_file_is_named(target):
    """By its path."""
    with pytest.raises(StoreError, match="there is no such file"):
        backup.read_files(target)


def test_a_backup_that_fails_leaves_the_one_before(database, target):
    """And nothing half-written beside it."""
    backup.write_backup(database, target)
    before = target.read_bytes()
    database.write_bytes(b"a worn disk" * 1000)
    with pytest.raises(StoreError, match="cannot write"):
        backup.write_backup(database, target)
    assert target.read_bytes() == before
    assert list(target.parent.glob(".backup-*")) == []


def test_a_folder_that_is_not_there_is_named(database, tmp_path):
    """The backup disk was not mounted."""
    with pytest.raises(StoreError, match="check the folder"):
        backup.write_backup(database, tmp_path / "missing" / "hub.backup")


def test_an_interrupted_restore_begins_anew(database, target, tmp_path):
    """The key is written last."""
    backup.write_backup(database, target)
    found = backup.read_files(target)
    again = tmp_path / "again" / "hub.db"
    backup.restore_backup(target, again, found)
    (again.parent / identity.KEY).unlink()
    again.with_name("hub.db-wal").write_bytes(b"of yesterday")
    backup.restore_backup(target, again, found)
    assert said(again) == "first"


def test_a_restored_hub_belongs_to_the_folders_owner(database, target, tmp_path):
    """Systemd made it for the unit's user, and looks no further."""
    folder = tmp_path / "private"
    folder.mkdir(mode=0o700)
    owner = NOBODY if os.geteuid() == 0 else os.geteuid()  # others give nothing away
    os.chown(folder, owner, -1)
    link = tmp_path / "tutti-hub"
    link.symlink_to(folder)
    backup.write_backup(database, target)
    backup.restore_backup(target, link / "hub.db", backup.read_files(target))
    assert {each.stat().st_uid for each in folder.iterdir()} == {owner}


def test_a_folder_that_was_moved_aside_is_made_again_behind_its_link(database, target, tmp_path):
    """Under systemd the known path is only a link."""
    link = tmp_path / "tutti-hub"
    link.symlink_to(tmp_path / "private")
    backup.write_backup(database, target)
    backup.restore_backup(target, link / "hub.db", backup.read_files(target))
    assert link.is_symlink()
    assert said(tmp_path / "private" / "hub.db") == "first"
