import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from edge.errors import ConfigError, StoreError
from edge.util.settings import FILE_BYTES_MAX
from hub.alerts.notifications.receivers import CONFIG_MAX_BYTES
from hub.keys import identity
from hub.store import backup
from hub.store.database import Database
from hub.store.records import WriteBatch
from tests.support import offline_hub

NOBODY = 61184
"""The first user id that systemd gives to a unit with ``DynamicUser=yes``."""


@pytest.fixture
def database(tmp_path: Path) -> Path:
    """The database of a hub, with a marker in its meta table."""
    created = tmp_path / "hub" / "hub.db"
    created.parent.mkdir(mode=0o700)
    offline_hub.init_hub(created.parent)
    store = Database(created)
    store.commit(WriteBatch(meta={"said": "first"}))
    store.close()
    return created


@pytest.fixture
def target(tmp_path: Path) -> Path:
    return tmp_path / "hub.backup"


def stored_marker(database: Path) -> str:
    store = Database(database)
    marker = store.meta()["said"]
    store.close()
    return marker


def test_restore_recreates_keys_certificate_and_database(database, target, tmp_path):
    backup.write_backup(database, target)
    restored = tmp_path / "again" / "hub.db"
    backup.restore_backup(target, restored, backup.read_files_from_backup(target))
    before, after = (identity.load(each.parent) for each in (database, restored))
    assert (after.key.public, after.server) == (before.key.public, before.server)
    assert stored_marker(restored) == "first"


def test_largest_config_files_are_backed_up_and_restored(database, target, tmp_path):
    sizes = {"alerts.toml": CONFIG_MAX_BYTES, "hub.toml": FILE_BYTES_MAX, "pgpass": 100_000}
    for name, size in sizes.items():
        (database.parent / name).write_bytes(b"#" * size)
    backup.write_backup(database, target)
    restored = tmp_path / "again" / "hub.db"
    backup.restore_backup(target, restored, backup.read_files_from_backup(target))
    assert {name: (restored.parent / name).stat().st_size for name in sizes} == sizes


def test_backup_includes_commits_that_are_only_in_the_wal(database, target):
    running = Database(database)
    running.commit(WriteBatch(meta={"said": "second"}))
    backup.write_backup(database, target)
    running.close()
    with closing(sqlite3.connect(target)) as created:
        rows = dict(created.execute("SELECT key, value FROM meta"))
    assert rows["said"] == "second"


def test_backup_is_private_regardless_of_umask(database, target):
    before = os.umask(0)
    try:
        backup.write_backup(database, target)
    finally:
        os.umask(before)
    assert target.stat().st_mode & 0o777 == 0o600


def test_restored_database_contains_no_keys(database, target, tmp_path):
    """Not even in free pages."""
    backup.write_backup(database, target)
    restored = tmp_path / "again" / "hub.db"
    backup.restore_backup(target, restored, backup.read_files_from_backup(target))
    key = (database.parent / identity.HUB_KEY_FILE).read_bytes()
    assert key in target.read_bytes()
    assert key not in restored.read_bytes()


def test_backup_replaces_the_previous_backup(database, target):
    backup.write_backup(database, target)
    store = Database(database)
    store.commit(WriteBatch(meta={"said": "later"}))
    store.close()
    backup.write_backup(database, target)
    assert list(target.parent.glob(".backup-*")) == []
    with closing(sqlite3.connect(target)) as created:
        assert dict(created.execute("SELECT key, value FROM meta"))["said"] == "later"


@pytest.mark.parametrize("name", ["notes.txt", "hub/hub.db", "hub/hub.key"])
def test_backup_does_not_overwrite_other_files(database, tmp_path, name):
    path = tmp_path / name
    if not path.exists():
        path.write_text("mine")
    before = path.read_bytes()
    with pytest.raises(StoreError, match="not a backup of this hub"):
        backup.write_backup(database, path)
    assert path.read_bytes() == before


def test_backup_does_not_overwrite_the_backup_of_another_hub(database, target, tmp_path):
    other = tmp_path / "other" / "hub.db"
    other.parent.mkdir()
    offline_hub.init_hub(other.parent)
    Database(other).close()
    backup.write_backup(other, target)
    with pytest.raises(StoreError, match="not a backup of this hub"):
        backup.write_backup(database, target)


def test_restore_refuses_to_overwrite_a_hub(database, target):
    backup.write_backup(database, target)
    with pytest.raises(ConfigError, match="already contains a hub"):
        backup.restore_backup(target, database, backup.read_files_from_backup(target))


@pytest.mark.parametrize("content", [b"", b"text", b"SQLite format 3\x00" + bytes(99)])
def test_rejects_a_file_that_is_not_a_backup(target, content):
    target.write_bytes(content)
    with pytest.raises(StoreError, match="not a hub backup, or is damaged"):
        backup.read_files_from_backup(target)


def test_rejects_a_plain_hub_database(database):
    with pytest.raises(StoreError, match="not a hub backup"):
        backup.read_files_from_backup(database)


def test_reports_a_missing_backup_file(target):
    with pytest.raises(StoreError, match="there is no such file"):
        backup.read_files_from_backup(target)


def test_failed_backup_keeps_the_previous_one(database, target):
    backup.write_backup(database, target)
    before = target.read_bytes()
    database.write_bytes(b"a worn disk" * 1000)
    with pytest.raises(StoreError, match="cannot write"):
        backup.write_backup(database, target)
    assert target.read_bytes() == before
    assert list(target.parent.glob(".backup-*")) == []


def test_reports_a_missing_target_folder(database, tmp_path):
    with pytest.raises(StoreError, match="check the folder"):
        backup.write_backup(database, tmp_path / "missing" / "hub.backup")


def test_interrupted_restore_can_be_repeated(database, target, tmp_path):
    """The key is written last."""
    backup.write_backup(database, target)
    contents = backup.read_files_from_backup(target)
    restored = tmp_path / "again" / "hub.db"
    backup.restore_backup(target, restored, contents)
    (restored.parent / identity.HUB_KEY_FILE).unlink()
    restored.with_name("hub.db-wal").write_bytes(b"of yesterday")
    backup.restore_backup(target, restored, contents)
    assert stored_marker(restored) == "first"


def test_restored_files_belong_to_the_owner_of_the_folder(database, target, tmp_path):
    """The unit already owns the folder, so systemd does not chown the files in it."""
    folder = tmp_path / "private"
    folder.mkdir(mode=0o700)
    owner = NOBODY if os.geteuid() == 0 else os.geteuid()  # only root can chown
    os.chown(folder, owner, -1)
    link = tmp_path / "tutti-hub"
    link.symlink_to(folder)
    backup.write_backup(database, target)
    backup.restore_backup(target, link / "hub.db", backup.read_files_from_backup(target))
    assert {each.stat().st_uid for each in folder.iterdir()} == {owner}


def test_restore_recreates_the_target_of_a_dangling_symlink(database, target, tmp_path):
    """Under systemd the state folder is a symlink."""
    link = tmp_path / "tutti-hub"
    link.symlink_to(tmp_path / "private")
    backup.write_backup(database, target)
    backup.restore_backup(target, link / "hub.db", backup.read_files_from_backup(target))
    assert link.is_symlink()
    assert stored_marker(tmp_path / "private" / "hub.db") == "first"
