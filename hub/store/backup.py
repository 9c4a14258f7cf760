"""Online backup and restore of the hub's database, keys and settings, in one file.

The backup is an SQLite database: a snapshot of the hub's, plus a table with the other
files. It must be kept as secret as the hub's keys. It is written to a temporary file
and renamed once synced, so an interrupted backup leaves the previous one intact.

A restore writes the signing key last. Without it the folder does not count as a hub, so
an interrupted restore can be repeated. A PostgreSQL database is filled only if it is
empty, so the same command also sets up a second hub.
"""

import os
import shutil
import sqlite3
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path

from edge import sealing
from edge.errors import ConfigError, StoreError
from edge.util import files
from hub.keys import identity, links, retired_keys
from hub.settings import Settings
from hub.store import connect, credentials, database_thread, state
from hub.store.connect import DB_IN_USE, DB_STATUS_META_KEY, OWNER_META_KEY
from hub.store.database import Database
from hub.store.engines import sqlite
from hub.store.engines.sqlite import BUSY_TIMEOUT_MS

FILES_TABLE = "files"
CREATE_FILES_TABLE = f"CREATE TABLE {FILES_TABLE} (name TEXT PRIMARY KEY, content BLOB NOT NULL)"
BACKED_UP_FILES = (
    *identity.IDENTITY_FILES,
    retired_keys.RETIRED_KEYS_FILE,
    "hub.toml",
    "alerts.toml",
    connect.PGPASS_FILE,
)
"""The files in the state folder that are backed up with the database."""
FILE_MAX_BYTES = 1024 * 1024
"""Well above the hub's own limits: it keeps running with an alerts.toml that is too large."""


def write_backup(database: Path, target: Path, server: str = "") -> None:
    """Back up the hub to ``target``, overwriting only an older backup of this hub.

    If ``server`` is a PostgreSQL URL, that database is backed up instead of the file.
    Raises `StoreError` if ``target`` is some other file or cannot be written.
    """
    contents = _read_state_files(database.parent)
    _check_replaceable(target, contents[identity.HUB_KEY_FILE])
    with _translate_errors("write", target), _temp_folder(target.parent) as temp_folder:
        temp_file = temp_folder / target.name
        temp_file.touch(mode=files.PRIVATE_MODE)
        if server:
            config = Settings(state=database.parent, database=server)
            database = temp_folder / f"{target.name}.db"
            _copy_from_server(config, database, _public_key(contents))
        with closing(sqlite3.connect(database, timeout=BUSY_TIMEOUT_MS / 1000)) as source:
            source.execute("VACUUM INTO ?", [str(temp_file)])
        with closing(sqlite3.connect(temp_file)) as copy, copy:
            copy.execute(CREATE_FILES_TABLE)
            copy.executemany(f"INSERT INTO {FILES_TABLE} VALUES (?, ?)", contents.items())  # noqa: S608 - a constant
        files.sync_file(temp_file)
        temp_file.replace(target)
        files.sync_folder(target.parent)


def read_files_from_backup(source: Path) -> dict[str, bytes]:
    """Return the key and config files in a backup; raise `StoreError` if it is not valid."""
    if not source.is_file():
        raise StoreError(f"cannot read {source}: there is no such file")
    with _translate_errors("read", source), closing(_open_read_only(source)) as backup:
        result = backup.execute("PRAGMA quick_check(1)").fetchone()[0]
        if result != "ok":
            raise sqlite3.DatabaseError(result.splitlines()[-1])
        contents = dict(backup.execute(f"SELECT name, content FROM {FILES_TABLE}"))  # noqa: S608
        if identity.HUB_KEY_FILE not in contents:
            raise sqlite3.DatabaseError("the backup contains no signing key")
        return contents


def list_unfiltered_links(source: Path) -> list[str]:
    """Return the names of a backup's dashboard links without a series filter (0.4.0 or older)."""
    with _translate_errors("read", source), closing(_open_read_only(source)) as backup:
        meta = dict(backup.execute("SELECT key, value FROM meta"))
    stored = links.decode_share_links(meta.get(links.SHARE_LINKS_DB_KEY, ""))
    return [each.name for each in stored if each.series is None]


def restore_backup(
    source: Path,
    database: Path,
    contents: Mapping[str, bytes],
    server: str = "",
    *,
    revoke_at: float | None = None,
) -> tuple[str, ...]:
    """Restore a hub from the backup ``source`` into the folder of ``database``.

    ``contents`` are the key and config files to write. If ``revoke_at`` (the current time) is
    given, all read-only credentials are revoked, and a message is returned for each. Raises
    `ConfigError` if the folder already has a hub, and `StoreError` if the backup is invalid,
    damaged or from a newer release.
    """
    folder = database.parent
    if identity.hub_identity_exists(folder):
        raise ConfigError(f"{folder} already contains a hub; stop it and move the folder aside")
    files.make_folder(folder)
    revoked: tuple[str, ...] = ()
    with _translate_errors("write", database), _temp_folder(folder) as temp_folder:
        copy = temp_folder / database.name
        shutil.copyfile(source, copy)
        with closing(sqlite3.connect(copy, isolation_level=None)) as fresh:
            fresh.execute(f"DROP TABLE {FILES_TABLE}")
            fresh.execute("VACUUM")  # erases the keys from the free pages
        # Opening refuses a newer release's database, and migrates an older one's.
        with closing(Database(copy)) as store:
            if revoke_at is not None:
                revoked = _revoke_credentials(store, _public_key(contents), revoke_at)
        files.sync_file(copy)
        for name in BACKED_UP_FILES:
            if name in contents and name != identity.HUB_KEY_FILE:
                files.write(folder / name, contents[name])
        if server:
            config = Settings(state=folder, database=server)
            if not _copy_to_server(config, copy, _public_key(contents)):
                revoked = ()
        else:
            sqlite.remove_database(database)  # left over from a half-removed hub
            copy.replace(database)
            files.sync_folder(folder)
    chown_to_folder_owner(folder, with_blobs=(folder / "blobs").is_dir())
    files.write(folder / identity.HUB_KEY_FILE, contents[identity.HUB_KEY_FILE])
    chown_to_folder_owner(folder)
    return revoked


def chown_to_folder_owner(folder: Path, *, with_blobs: bool = False) -> None:
    """When running as root, change the owner of a folder's files to the owner of the folder.

    systemd does not do this if the service user already owns the state folder.
    """
    if os.geteuid() != 0:
        return
    owner = folder.stat()
    for path in folder.iterdir():
        os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
    if with_blobs:
        for _, folders, names, parent in os.fwalk(folder / "blobs"):
            for name in (*folders, *names):
                os.chown(name, owner.st_uid, owner.st_gid, dir_fd=parent, follow_symlinks=False)


def _revoke_credentials(store: Database, key: str, now: float) -> tuple[str, ...]:
    disk = database_thread.read_snapshot(store)
    batch = credentials.revoke_read_credentials(state.load_state(key, disk), disk.meta, now)
    store.commit(batch)
    return tuple(event.text for event in batch.events)


def _copy_from_server(config: Settings, path: Path, key: str) -> None:
    """Copy a PostgreSQL database into an SQLite file."""
    postgres = connect.open_database(config, writes=False)
    with closing(postgres), closing(Database(path)) as copy:
        connect.check_database_belongs_to_hub(postgres.engine.name, postgres.meta(), key)
        copy.copy_from(postgres, {})


def _copy_to_server(config: Settings, path: Path, key: str) -> bool:
    """Copy an SQLite file into PostgreSQL; return False if that already has this hub's data."""
    with closing(connect.open_database(config)) as postgres, closing(Database(path)) as copy:
        is_empty = not postgres.meta().get(OWNER_META_KEY)
        if is_empty:
            with postgres.engine.hold_leader_lock():
                postgres.copy_from(copy, {OWNER_META_KEY: key, DB_STATUS_META_KEY: DB_IN_USE})
        connect.check_database_belongs_to_hub(postgres.engine.name, postgres.meta(), key)
    return is_empty


def _public_key(contents: Mapping[str, bytes]) -> str:
    seed = sealing.from_text(contents[identity.HUB_KEY_FILE].decode().strip())
    return sealing.SigningKey(seed).public


def _read_state_files(folder: Path) -> Mapping[str, bytes]:
    pairs = ((name, files.read(folder / name, at_most=FILE_MAX_BYTES)) for name in BACKED_UP_FILES)
    return {name: content for name, content in pairs if content is not None}


def _check_replaceable(target: Path, key: bytes) -> None:
    """Refuse to overwrite anything but an older backup of this hub."""
    if not target.exists():
        return
    try:
        is_ours = read_files_from_backup(target).get(identity.HUB_KEY_FILE) == key
    except StoreError:
        is_ours = False
    if not is_ours:
        raise StoreError(f"{target} exists and is not a backup of this hub; choose another name")


def _open_read_only(path: Path) -> sqlite3.Connection:
    return sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro&immutable=1", uri=True)


@contextmanager
def _temp_folder(folder: Path) -> Iterator[Path]:
    """Yield a private temporary folder on the same file system."""
    with tempfile.TemporaryDirectory(prefix=".backup-", dir=folder) as path:
        yield Path(path)


@contextmanager
def _translate_errors(verb: str, path: Path) -> Iterator[None]:
    """Convert SQLite and OS errors into `StoreError`."""
    try:
        yield
    except sqlite3.Error as error:
        cause = "it is not a hub backup, or is damaged" if verb == "read" else "failed"
        raise StoreError(f"cannot {verb} {path}: {cause} ({error})") from error
    except OSError as error:
        problem = f"cannot {verb} {path}: {error.strerror}; check the folder and its free space"
        raise StoreError(problem) from error
