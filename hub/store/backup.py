"""The whole hub in one file: its database, keys and settings; made while it runs.

The file is an SQLite database: the hub's own, as of one moment, and a table with the
files beside it. It is as secret as the hub. Written beside its place and moved there
when it is whole and on the disk, so an interrupted backup leaves the one before.

Restoring writes the hub's signing key last: without it a folder holds no hub, and the
same command begins anew. A database on a server is filled only if it is empty: so the
same command makes a second hub.
"""

import os
import shutil
import sqlite3
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path

from edge import files, sealing
from edge.errors import ConfigError, StoreError
from hub.keys import identity
from hub.settings import Settings
from hub.store import credentials, opening, state, thread
from hub.store.database import Store
from hub.store.engines import sqlite
from hub.store.engines.sqlite import BUSY_FOR
from hub.store.opening import LIVE, OWNER, STANDING

TABLE = "files"
MAKE = f"CREATE TABLE {TABLE} (name TEXT PRIMARY KEY, content BLOB NOT NULL)"
BESIDE = (*identity.FILES, "hub.toml", "alerts.toml", opening.PASSWORDS)
"""What is kept of the hub's folder besides the database."""


def write(database: Path, target: Path, server: str = "") -> None:
    """Write the hub of ``database`` to ``target``; only its own older backup goes.

    With the address of a ``server``, what is there stands for that file.
    Raises `StoreError` when that is something else, or the disk does not take it.
    """
    found = _beside(database.parent)
    _check_replaceable(target, found[identity.KEY])
    with _errors("write", target), _workshop(target.parent) as workshop:
        made = workshop / target.name
        made.touch(mode=files.PRIVATE)
        if server:
            there = Settings(state=database.parent, database=server)
            database = _fetch(there, workshop / f"{target.name}.db", _key(found))
        with closing(sqlite3.connect(database, timeout=BUSY_FOR / 1000)) as running:
            running.execute("VACUUM INTO ?", [str(made)])
        with closing(sqlite3.connect(made)) as copy, copy:
            copy.execute(MAKE)
            copy.executemany(f"INSERT INTO {TABLE} VALUES (?, ?)", found.items())  # noqa: S608 - our own word
        _sync(made)
        made.replace(target)
        files.sync_folder(target.parent)


def read(source: Path) -> dict[str, bytes]:
    """Return the files in a backup; raise `StoreError` for anything else."""
    if not source.is_file():
        raise StoreError(f"cannot read {source}: there is no such file")
    with _errors("read", source), closing(_reading(source)) as backup:
        said = backup.execute("PRAGMA quick_check(1)").fetchone()[0]
        if said != "ok":
            raise sqlite3.DatabaseError(said.splitlines()[-1])
        found = dict(backup.execute(f"SELECT name, content FROM {TABLE}"))  # noqa: S608
        if identity.KEY not in found:
            raise sqlite3.DatabaseError("there is no key in it")
        return found


def restore(
    source: Path,
    database: Path,
    beside: Mapping[str, bytes],
    server: str = "",
    *,
    revoke_at: float | None = None,
) -> tuple[str, ...]:
    """Make the folder of ``database`` a hub again, with the files ``beside`` it.

    With ``revoke_at``, the current time, its read credentials are revoked, and a line
    is returned for each.
    Raises `ConfigError` over a hub, `StoreError` for a file that is no backup, is
    damaged, or is a newer release's.
    """
    folder = database.parent
    if identity.exists(folder):
        problem = f"cannot restore a hub in {folder}: there is one already"
        raise ConfigError(f"{problem}; stop it and move the folder aside first")
    files.make_folder(folder)
    revoked: tuple[str, ...] = ()
    with _errors("write", database), _workshop(folder) as workshop:
        copy = workshop / database.name
        shutil.copyfile(source, copy)
        with closing(sqlite3.connect(copy, isolation_level=None)) as fresh:
            fresh.execute(f"DROP TABLE {TABLE}")
            fresh.execute("VACUUM")  # or the keys would be in there as well
        # Opening refuses a newer release's database, and migrates an older one's.
        with closing(Store(copy)) as store:
            if revoke_at is not None:
                revoked = _revoke_credentials(store, _key(beside), revoke_at)
        _sync(copy)
        for name in BESIDE:
            if name in beside and name != identity.KEY:
                files.write(folder / name, beside[name])
        if server:
            if not _fill(Settings(state=folder, database=server), copy, _key(beside)):
                revoked = ()
        else:
            sqlite.remove(database)  # of a hub that was half removed
            copy.replace(database)
            files.sync_folder(folder)
    hand_over(folder)
    files.write(folder / identity.KEY, beside[identity.KEY])
    hand_over(folder)
    return revoked


def hand_over(folder: Path) -> None:
    """Give what root wrote in a folder to the folder's owner.

    systemd gives the state folder to the unit's user, but looks no further into one
    that is that user's already.
    """
    if os.geteuid() != 0:
        return
    owner = folder.stat()
    for path in folder.iterdir():
        os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)


def _revoke_credentials(store: Store, key: str, now: float) -> tuple[str, ...]:
    disk = thread.read(store)
    batch = credentials.revoke_all(state.restore(key, disk), disk.meta, now)
    store.commit(batch)
    return tuple(event.text for event in batch.events)


def _fetch(there: Settings, path: Path, key: str) -> Path:
    """Copy a database on a server into a file, and return that."""
    with (
        closing(opening.store(there, writes=False)) as shared,
        closing(Store(path)) as copy,
    ):
        opening.check_own(shared.engine.name, shared.meta(), key)
        copy.become(shared, {})
    return path


def _fill(there: Settings, path: Path, key: str) -> bool:
    """Copy a file into a database on a server; False if this hub's fleet is there."""
    with closing(opening.store(there)) as shared, closing(Store(path)) as copy:
        is_empty = not shared.meta().get(OWNER)
        if is_empty:
            with shared.engine.alone():
                shared.become(copy, {OWNER: key, STANDING: LIVE})
        opening.check_own(shared.engine.name, shared.meta(), key)
    return is_empty


def _key(beside: Mapping[str, bytes]) -> str:
    seed = sealing.from_text(beside[identity.KEY].decode().strip())
    return sealing.SigningKey(seed).public


def _beside(folder: Path) -> Mapping[str, bytes]:
    found = ((n, files.read(folder / n, at_most=identity.FILE_MAX)) for n in BESIDE)
    return {name: content for name, content in found if content is not None}


def _check_replaceable(target: Path, key: bytes) -> None:
    """Refuse to write over anything but an older backup of this very hub."""
    if not target.exists():
        return
    try:
        is_ours = read(target).get(identity.KEY) == key
    except StoreError:
        is_ours = False
    if not is_ours:
        problem = f"cannot write {target}: it is no backup of this hub"
        raise StoreError(f"{problem}; choose another name")


def _reading(path: Path) -> sqlite3.Connection:
    return sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro&immutable=1", uri=True)


@contextmanager
def _workshop(folder: Path) -> Iterator[Path]:
    """Give a private folder on the same disk, and remove it whatever happens."""
    with tempfile.TemporaryDirectory(prefix=".backup-", dir=folder) as made:
        yield Path(made)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def _errors(verb: str, path: Path) -> Iterator[None]:
    """Say what is wrong in our words."""
    try:
        yield
    except sqlite3.Error as error:
        said = "it is no backup of a hub, or damaged" if verb == "read" else "failed"
        raise StoreError(f"cannot {verb} {path}: {said} ({error})") from error
    except OSError as error:
        problem = f"cannot {verb} {path}: {error.strerror}"
        raise StoreError(f"{problem}; check the folder and its free space") from error
