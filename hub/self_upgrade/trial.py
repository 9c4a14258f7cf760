"""edge-hub-upgrade.service: the old release tries the staged one, and commits it or rolls back.

Only the first run starts a trial. After a kill or a power cut, the next run ends it.
"""

import os
import shutil
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from edge.api.hub import Event
from edge.errors import EdgeError, StoreError
from edge.install import system
from edge.install.release_store import HUB_STORE, read_link
from edge.util import files
from hub import settings, undo_backup
from hub.self_upgrade import health
from hub.settings import Settings
from hub.store import backup, connect, database, database_thread
from hub.store.connect import SQLITE_FILE
from hub.store.records import WriteBatch

PENDING = HUB_STORE.folder / "pending"
STAGED = HUB_STORE.folder / "staged"
START = HUB_STORE.trial.with_name("start")
BACKUP_FILE = "before-upgrade.backup"
HUB_UNIT = "edge-hub.service"
COMMITTED = "upgrade committed"
"""The command of another release reads this from the journal, so it must never change."""
DEADLINE = 300.0
"""Seconds for the migration and the devices' return."""
HEALTHY_FOR = 20.0
"""Seconds for which the hub must then stay healthy."""
systemctl: Callable[..., str] = partial(system.run_command, "systemctl")


def main() -> None:
    """End the pending upgrade, and print the result as the last line."""
    config = settings.load({}, {})
    fault = "the trial was interrupted"
    if START.exists():
        START.unlink()
        try:
            fault = _run_trial(config)
        except (EdgeError, OSError) as error:
            fault = str(error)
    if not fault or HUB_STORE.current == read_link(STAGED):
        _commit()
        result = f"{COMMITTED}; the backup is {config.state / BACKUP_FILE}"
    else:
        result = _roll_back(config, fault)
    print(result, file=sys.stderr, flush=True)  # noqa: T201 - the journal reads it
    shutil.rmtree(HUB_STORE.trial, ignore_errors=True)
    files.remove(PENDING)


def _run_trial(config: Settings) -> str:
    """Return why the staged release has failed, or ""."""
    before = health.read_health(config) or health.HubHealth(has_broker=True)
    systemctl("stop", HUB_UNIT)  # so that the backup has everything that the hub accepted
    undo_backup.write_undo_backup(config, BACKUP_FILE)
    HUB_STORE.start_trial(STAGED, exclude="edge-hub-upgrade.")
    _start_hub(config)
    started_at = unwell_at = time.monotonic()
    while time.monotonic() - unwell_at < HEALTHY_FOR:
        time.sleep(health.POLL_INTERVAL)
        fault = health.find_regression(before, health.read_health(config))
        if int(systemctl("show", "--value", "-pNRestarts", HUB_UNIT)):
            return "the new release crashed (see `journalctl -u edge-hub`)"
        if fault and (unwell_at := time.monotonic()) - started_at > DEADLINE:
            return fault
    return ""


def _commit() -> None:
    is_on_trial = HUB_STORE.trial.exists()
    HUB_STORE.commit()
    HUB_STORE.remove_trial_units()
    systemctl("daemon-reload")
    if not is_on_trial:  # a power cut may have left the old release's unit
        systemctl("restart", HUB_UNIT)


def _roll_back(config: Settings, fault: str) -> str:
    systemctl("stop", HUB_UNIT)
    HUB_STORE.remove_trial_units()
    result = f"upgrade rolled back: {fault}"
    source = config.state / BACKUP_FILE
    if config.database and _is_migrated(config):
        HUB_STORE.start_trial(STAGED, exclude="edge-hub-upgrade.")
        _commit()
        _start_hub(config)
        advice = f"to go back, restore {source} into an empty database (see the upgrade guide)"
        return (
            f"upgrade failed: {fault}; the new release stays, as it migrated PostgreSQL; {advice}"
        )
    if not config.database and source.exists():
        result += restore_if_unreadable(config.state / SQLITE_FILE, source)
    event = Event(at=time.time(), kind="upgrade failed", subject="hub", text=result)
    with suppress(StoreError), closing(connect.open_database(config)) as store:
        store.commit(WriteBatch(events=(event,)))
    _start_hub(config)
    return result


def restore_if_unreadable(path: Path, source: Path) -> str:
    """Restore a backup if this release cannot read the database; return a note on what was lost."""
    taken_at = source.stat().st_mtime
    kept = path.with_name(f"failed-upgrade-{taken_at:.0f}.db")
    staging = path.with_name(".restore")
    if not _is_readable(path):
        shutil.rmtree(staging, ignore_errors=True)
        backup.restore_backup(source, staging / path.name, backup.read_files_from_backup(source))
        for suffix in ("", "-wal"):
            with suppress(FileExistsError, FileNotFoundError):
                os.link(f"{path}{suffix}", f"{kept}{suffix}")
        kept.touch()
        for suffix in ("-wal", "-shm"):
            files.remove(Path(f"{path}{suffix}"))
        (staging / path.name).replace(path)
        files.sync_folder(path.parent)
    shutil.rmtree(staging, ignore_errors=True)
    lost = f"later changes are only in {kept}: repeat them, above all revocations"
    return f"; restored the backup of {time.ctime(taken_at)}; {lost}" if kept.exists() else ""


def _is_readable(path: Path) -> bool:
    with suppress(StoreError, FileNotFoundError):
        if path.stat().st_size:  # opening would create an empty database
            with closing(database.Database(path)) as store:
                database_thread.read_snapshot(store)
            return True
    return False


def _is_migrated(config: Settings) -> bool:
    engine = connect.connect_postgres(config, writes=False)
    with closing(engine), engine.transaction("read") as connection:
        return database.read_schema_revision(connection) > database.SCHEMA_REVISION


def _start_hub(config: Settings) -> None:
    backup.chown_to_folder_owner(config.state)
    systemctl("daemon-reload")
    with suppress(EdgeError):  # a disabled unit is not loaded
        systemctl("reset-failed", HUB_UNIT)  # also resets NRestarts
    systemctl("start", HUB_UNIT)


if __name__ == "__main__":
    main()
