"""Moves all data to another database while the hubs are stopped.

First it copies the data in one transaction. Then it marks the old database, so that a
forgotten hub cannot keep using it. Last it updates ``hub.toml``. After a power cut, the
same command redoes all steps. Nothing is deleted from the old database.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path

from edge.errors import ConfigError, StoreAway, StoreError
from edge.util import files
from edge.util.settings import FILE_BYTES_MAX
from hub import settings
from hub.settings import SETTINGS_FILE, Settings
from hub.store import connect
from hub.store.connect import DB_IN_USE, DB_STATUS_META_KEY, OWNER_META_KEY, SQLITE_FILE
from hub.store.database import Database
from hub.store.records import WriteBatch


def move_to_new_database(config: Settings, target: str, key: str) -> str:
    """Move the hub's data to the database ``target``, and return the old database's name.

    ``target`` is a PostgreSQL URL, or "" for SQLite. ``key`` is the hub's public key. Raises
    `StoreError` if data would be lost.
    """
    path = config.state / SETTINGS_FILE
    text = _updated_toml(config, target)
    if not config.database and not (config.state / SQLITE_FILE).exists():
        raise StoreError(f"cannot find {config.state / SQLITE_FILE}: restore a backup")
    with (
        closing(connect.open_database(config)) as old,
        old.engine.hold_leader_lock(),
        closing(connect.open_database(replace(config, database=target))) as new,
        _lock_target(new, old, path),
    ):
        if config.database:
            meta = old.meta() | {DB_STATUS_META_KEY: DB_IN_USE}
            connect.check_database_belongs_to_hub(old.engine.name, meta, key)
        connect.check_safe_to_overwrite(new.engine.name, new.meta(), key)
        new.copy_from(old, {OWNER_META_KEY: key, DB_STATUS_META_KEY: connect.DB_UNUSED_COPY})
        moved = {OWNER_META_KEY: key, DB_STATUS_META_KEY: connect.DB_MOVED_AWAY}
        old.commit(WriteBatch(meta=moved))
        files.write(path, text)
        new.commit(WriteBatch(meta={DB_STATUS_META_KEY: DB_IN_USE}))
        return old.engine.name


@contextmanager
def _lock_target(new: Database, old: Database, path: Path) -> Iterator[None]:
    """Lock the target database, unless it is the source database, which is locked already."""
    with ExitStack() as stack:
        try:
            stack.enter_context(new.engine.hold_leader_lock())
        except StoreAway as error:
            if new.engine.name != old.engine.name:
                raise
            problem = f"cannot move to {new.engine.name}: the hub already uses that database"
            advice = f"to change the database password or options, edit {path}"
            raise ConfigError(f"{problem}; {advice}") from error
        yield


def _updated_toml(config: Settings, target: str) -> bytes:
    """Return ``hub.toml`` with the new database and all other lines unchanged."""
    path = config.state / SETTINGS_FILE
    state = {"state": config.state}
    content = files.read(path, at_most=FILE_BYTES_MAX) or b""
    if settings.load({}, state, content).database != config.database:
        problem = "cannot move a database that is set by a flag or an environment variable"
        raise ConfigError(f"{problem}: write it into {path} first")
    text = settings.replace_in_toml(content, "database", Settings(database=target))
    settings.load({}, state, text)
    return text
