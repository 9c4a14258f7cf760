"""The one key of a device's encrypted folders. Failures raise `StoreError`."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from edge.errors import StoreError, TrustError
from edge.util import files
from node.encryption import fscrypt
from node.encryption.folders import ENCRYPTED_FOLDER, SLOTS_FILE_NAME
from node.settings import Settings

KEY_FILE = f"{ENCRYPTED_FOLDER}/disk-key"
"""A copy of the key, from which an unlocked device makes new slots. The kernel returns none."""


def is_unlocked(settings: Settings) -> bool:
    """Return whether the kernel has the key. It never has if ``encrypted/`` is plain or gone."""
    with _reporting("read the state of", settings.state / ENCRYPTED_FOLDER):
        identifier = fscrypt.key_identifier(settings.state / ENCRYPTED_FOLDER)
        if identifier is None:
            return False
        return all(fscrypt.has_key(each, identifier) for each in _folders(settings, identifier))


def unlock(settings: Settings, key: bytes) -> None:
    """Give the key to the kernel; raise `TrustError` if it is not the key of this disk."""
    folder = settings.state / ENCRYPTED_FOLDER
    with _reporting("unlock", folder):
        identifier = fscrypt.key_identifier(folder)
        if identifier is None:
            raise StoreError(f"cannot unlock {folder}: it is missing or not encrypted")
        if not _add_if_identical(folder, key, identifier):
            raise TrustError("wrong-key", f"cannot unlock {folder}: that is another disk's key")
        for each in _folders(settings, identifier):
            fscrypt.add_key(each, key)
    with suppress(StoreError):  # only now can a damaged copy be repaired
        if files.read(settings.state / KEY_FILE, at_most=fscrypt.KEY_BYTES) != key:
            files.write(settings.state / KEY_FILE, key)


def is_encrypted(folder: Path) -> bool:
    with _reporting("read the state of", folder):
        return fscrypt.key_identifier(folder) is not None


def unlock_matching(candidates: Iterable[Path], key: bytes) -> list[Path]:
    """Unlock the folders that have this key, and return them. Nothing is written to the disk.

    The key is never removed again, because another folder of the file system may need it.
    """
    matching = []
    for folder in candidates:
        with _reporting("unlock", folder):
            identifier = fscrypt.key_identifier(folder)
            if identifier and fscrypt.add_key(folder, key) == identifier:
                matching.append(folder)
    return matching


def read(settings: Settings) -> bytes:
    """Return the key of an unlocked device.

    The kernel checks the copy, so that a damaged one never goes into a slot.
    """
    path = settings.state / KEY_FILE
    key = files.read(path, at_most=fscrypt.KEY_BYTES)
    if key is None:
        raise StoreError(f"cannot read {path}: the device is locked, or the file is missing")
    with _reporting("read", path):
        if not _add_if_identical(path.parent, key, fscrypt.key_identifier(path.parent)):
            raise StoreError(f"cannot use {path}: it is damaged")
    return key


def is_store_locked(settings: Settings) -> bool:
    """Return whether Podman's store is encrypted, and the kernel lacks its key."""
    with _reporting("read the state of", settings.containers):
        identifier = fscrypt.key_identifier(settings.containers)
        return identifier is not None and not fscrypt.has_key(settings.containers, identifier)


def destroy_stored(settings: Settings) -> None:
    """Overwrite and remove every slot, so that nothing can unlock the device again.

    The copy of the key goes too. While the device is locked, only that same key could read it.
    """
    state = settings.state
    slots = f"*{SLOTS_FILE_NAME}*"  # with the temporary files of interrupted writes
    folders = ("", "copies/", "damaged/", "aside/*/", "aside/*/copies/")
    patterns = (*(each + slots for each in folders), KEY_FILE)
    with _reporting("destroy the key in", state):
        for path in [path for pattern in patterns for path in state.glob(pattern)]:
            if path.is_file() and not path.is_symlink():
                files.overwrite(path, bytes(path.stat().st_size))
                files.remove(path)


def lock(settings: Settings) -> None:
    """Erase the key from the kernel's memory. Files that are open stay readable until closed."""
    for folder in (settings.containers, settings.state / ENCRYPTED_FOLDER):
        with _reporting("lock", folder):
            if identifier := fscrypt.key_identifier(folder):
                fscrypt.remove_key(folder, identifier)


def _add_if_identical(folder: Path, key: bytes, identifier: bytes | None) -> bool:
    """Add a key, but remove it again unless it has this identifier."""
    if len(key) != fscrypt.KEY_BYTES:
        return False
    added = fscrypt.add_key(folder, key)
    if added != identifier:
        fscrypt.remove_key(folder, added)
    return added == identifier


def _folders(settings: Settings, identifier: bytes) -> list[Path]:
    """Return the folders with this key, which may be on two file systems."""
    both = (settings.containers, settings.state / ENCRYPTED_FOLDER)
    return [each for each in both if fscrypt.key_identifier(each) == identifier]


@contextmanager
def _reporting(action: str, path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StoreError(f"cannot {action} {path}: {error.strerror}") from error
