"""Measures whether the hub can store data."""

import shutil
from pathlib import Path

from edge.api.hub import HubStorage


def read_storage_status(folder: Path, write_error: str) -> HubStorage:
    """Return the space on the state folder's disk, with the error of the last database write."""
    try:
        usage = shutil.disk_usage(folder)
    except OSError as error:
        return HubStorage(write_error=write_error or f"cannot read {folder}: {error.strerror}")
    return HubStorage(disk_free=usage.free, disk_total=usage.total, write_error=write_error)
