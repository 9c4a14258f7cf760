"""Copies the history of application metrics to and from a file beside a backup."""

import sqlite3
from contextlib import closing
from pathlib import Path

from edge.errors import StoreError
from edge.util import files
from hub.readings.database import METRICS_FILE
from hub.store.engines.sqlite import remove_database


def history_file(backup_file: Path) -> Path:
    return backup_file.with_name(f"{backup_file.name}.metrics")


def count_series(path: Path) -> int | None:
    """Return None if the file is missing or is no readable history."""
    try:
        with closing(_open(path)) as connection:
            return int(connection.execute("SELECT count(sensor) FROM series").fetchone()[0])
    except sqlite3.Error:
        return None


def back_up_history(state: Path, target: Path) -> None:
    """Write a snapshot, also of a running hub; overwrite only an earlier one."""
    if target.exists() and count_series(target) is None:
        raise StoreError(f"{target} exists and is not a backup of metrics; move it aside")
    _copy(state / METRICS_FILE, target)


def restore_history(source: Path, state: Path) -> bool:
    """Restore the metrics database from a backup; return False if the hub already has one."""
    target = state / METRICS_FILE
    if target.exists():
        return False
    files.make_folder(state)
    remove_database(target)  # a leftover WAL file would corrupt the copy
    _copy(source, target)
    return True


def _copy(source: Path, target: Path) -> None:
    try:
        with files.replacing(target, target.with_name(f".{target.name}.copying")) as temporary:
            temporary.unlink(missing_ok=True)
            temporary.touch(mode=files.PRIVATE_MODE, exist_ok=False)
            with closing(_open(source)) as connection:
                connection.execute("VACUUM INTO ?", [str(temporary.absolute())])
    except (sqlite3.Error, OSError) as error:
        advice = f"check the free space; if {source.name} is damaged, move it aside"
        raise StoreError(f"cannot copy {source} to {target}: {error}; {advice}") from error


def _open(path: Path) -> sqlite3.Connection:
    """Open a database without creating it."""
    return sqlite3.connect(f"{path.absolute().as_uri()}?mode=rw", uri=True)
