"""Keeps an encrypted device from using a Podman store that is locked or plain.

In a locked store, volumes seem not to exist. A store that was deleted comes back plain, and so does
one that Podman's configuration has moved.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from edge.errors import RuntimeFailure
from node.encryption import fscrypt
from node.encryption.folders import ENCRYPTED_FOLDER
from node.settings import Settings


class StoreGuard:
    """Checks the store before each request to Podman. Any thread may call it."""

    def __init__(self, settings: Settings, *, is_locked: bool) -> None:
        self._is_locked = is_locked
        self._encrypted = settings.state / ENCRYPTED_FOLDER
        self._containers = settings.containers
        self._reported: tuple[Path, ...] = ()
        """The folders that Podman says it uses."""

    def check(self, read_info: Callable[[], Mapping[str, Any]] | None = None) -> None:
        """Raise `RuntimeFailure` unless the store may be used.

        ``read_info`` requests Podman's ``/info``. It is called until the store has passed once.
        """
        if self._is_locked:
            raise RuntimeFailure("cannot use containers or volumes: the device is locked")
        if (
            read_info
            and not self._find_plain()
            and (not self._reported or self.find_plain_folder())
        ):
            store = read_info()["store"]
            self._reported = (Path(store["graphRoot"]), Path(store["volumePath"]))
        if folder := self.find_plain_folder():
            raise RuntimeFailure(f"cannot use containers or volumes: {folder} is not encrypted")

    def find_plain_folder(self) -> Path | None:
        """Return a folder that should have the device's key, but is missing or has not."""
        return self._find_plain(*map(_nearest_existing, self._reported))

    def _find_plain(self, *others: Path) -> Path | None:
        with suppress(OSError):  # on a failing disk, containers must still be stopped
            identifier = fscrypt.key_identifier(self._encrypted)
            if identifier is None:
                return self._encrypted
            for folder in (self._containers, *others):
                if fscrypt.key_identifier(folder) != identifier:
                    return folder
        return None


def _nearest_existing(folder: Path) -> Path:
    """Return the folder whose encryption a new folder would inherit."""
    return next(each for each in (folder, *folder.parents) if each.exists())
