"""Copies the blob store to and from a folder beside a backup file."""

import shutil
from contextlib import suppress
from pathlib import Path

from edge.errors import StoreError
from edge.util import files
from hub.blobs.store import USAGE_FILE

_HEX = "[0-9a-f]" * 64
_PATTERNS = (f"layers/{_HEX}.pack", f"images/{_HEX}.index", f"*/{_HEX}.json", USAGE_FILE)
"""The files to copy; the records come after their data."""


def blobs_folder(backup_file: Path) -> Path:
    """Return the folder that has a backup's images."""
    return backup_file.with_name(f"{backup_file.name}.blobs")


def copy_store(source: Path, target: Path, *, is_mirror: bool) -> None:
    """Copy the files that ``target`` lacks. A mirror also follows changes and deletions."""
    try:
        files.make_folder(target)
        names = _list_files(source)
        for name in names:
            old = target / name
            new = source / name
            with suppress(FileNotFoundError):  # the running hub has deleted it
                if not old.exists() or (is_mirror and _version(old) != _version(new)):
                    _copy_file(new, old)
        if is_mirror:
            for name in set(_list_files(target)).difference(names):
                (target / name).unlink()
    except OSError as error:
        advice = "check the folder and its free space, and run the command again"
        raise StoreError(f"cannot copy the images to {target}: {error}; {advice}") from error


def _list_files(folder: Path) -> list[Path]:
    for part in ("layers", "images"):
        with suppress(FileNotFoundError):
            list((folder / part).iterdir())  # `glob` would treat an unreadable folder as empty
    return [each.relative_to(folder) for pattern in _PATTERNS for each in folder.glob(pattern)]


def _version(path: Path) -> tuple[int, int]:
    return path.stat().st_size, path.stat().st_mtime_ns


def _copy_file(source: Path, target: Path) -> None:
    files.make_folder(target.parent)
    with files.replacing(target, target.with_name(".copying")) as temporary:
        temporary.unlink(missing_ok=True)
        shutil.copy2(source, temporary)
