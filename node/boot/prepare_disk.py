"""`edge-node prepare-disk`: creates the key and the encrypted folders of a new device.

Only an empty folder can be encrypted, so this runs before Podman does. The key is only in the
kernel's memory until the enrolment has stored its slots. After an earlier power cut, the next run
starts afresh. It never deletes a file of Podman's store.
"""

import errno
import itertools
import os
import shutil
from pathlib import Path

from edge import joinfile
from edge.errors import ConfigError, DiskNotPrepared, StoreError
from edge.joinfile import JoinFile
from edge.util import files
from node.device import device
from node.encryption import disk_key, folders, fscrypt
from node.encryption.folders import ENCRYPTED_FOLDER, ENCRYPTED_FORMAT, SET_ASIDE_SUFFIX
from node.settings import Settings

STORE_MODE = 0o755


def prepare(settings: Settings, join: JoinFile | None) -> list[str]:
    """Encrypt the disk of a device that has not enrolled, if its join file asks for that.

    Returns a line for each change. The caller must hold the lock of the state folder.
    """
    state = settings.state
    if join is None or device.has_enrolled(state):
        return []
    if joinfile.is_encrypted(join) and _is_prepared(settings, join):
        return []
    try:
        return _encrypt(settings) if joinfile.is_encrypted(join) else _make_plain(settings)
    except OSError as error:
        problem = f"cannot prepare {error.filename or state}: {files.describe_write_error(error)}"
        raise StoreError(problem) from error


def check_prepared(settings: Settings, join: JoinFile) -> None:
    """Raise `DiskNotPrepared` unless a device that is about to enrol fits its join file."""
    if joinfile.is_encrypted(join) and not _is_prepared(settings, join):
        problem = "the join file asks for encryption, but the disk is not prepared for it"
    elif not joinfile.is_encrypted(join) and folders.is_encrypted(settings.state):
        problem = "the disk was prepared for encryption, but the join file does not ask for it"
    else:
        return
    raise DiskNotPrepared(f"cannot enrol: {problem}; run `edge-node prepare-disk --join FILE`")


def check_store_location(store: Path) -> None:
    if store.is_mount() or store.is_symlink():
        problem = f"cannot encrypt {store}: it is a mount point or a symbolic link"
        raise ConfigError(f"{problem}; mount that disk at {store.parent} instead")


def _is_prepared(settings: Settings, join: JoinFile) -> bool:
    state = settings.state
    if folders.has_slots(state):  # the hub may already know this identity
        return device.read_anchor(state) == (join.fleet, join.root)
    return disk_key.is_unlocked(settings) and (state / disk_key.KEY_FILE).exists()


def _encrypt(settings: Settings) -> list[str]:
    state = settings.state
    store = settings.containers
    check_store_location(store)
    key = os.urandom(fscrypt.KEY_BYTES)
    files.make_folder(store.parent, mode=STORE_MODE)
    _add_key(store.parent, key)  # first, so that nothing changes on an unsuitable disk
    identifier = _add_key(state, key)
    files.write(state / files.FORMAT_FILE, f"{ENCRYPTED_FORMAT}\n".encode())
    _discard_identity(state)
    changes = _set_aside(store)
    for folder, mode in (
        (store, STORE_MODE),
        (state / ENCRYPTED_FOLDER, files.PRIVATE_FOLDER_MODE),
    ):
        files.make_folder(folder, mode=mode)
        fscrypt.encrypt(folder, identifier)
        files.sync_folder(folder)
        changes.append(f"encrypted {folder}")
    files.write(state / disk_key.KEY_FILE, key)  # last, because it marks the end
    return changes


def _make_plain(settings: Settings) -> list[str]:
    """Undo the preparation for another join file, whose key will never be in a slot."""
    changes = []
    was_quarantined = any(settings.state.glob(f"*/*/{ENCRYPTED_FOLDER}"))
    is_own_key = was_quarantined or folders.is_encrypted(settings.state)
    if is_own_key and fscrypt.key_identifier(settings.containers):
        changes = _set_aside(settings.containers)
    if folders.is_encrypted(settings.state):
        _discard_identity(settings.state)
        files.remove(settings.state / files.FORMAT_FILE)
        changes.append("removed the encryption, which the join file does not ask for")
    return changes


def _add_key(folder: Path, key: bytes) -> bytes:
    try:
        return fscrypt.add_key(folder, key)
    except OSError as error:
        if error.errno not in {errno.EOPNOTSUPP, errno.ENOTTY}:
            raise
        problem = f"cannot encrypt in {folder}: its file system does not support encryption"
        advice = "use ext4, and enable the feature with `tune2fs -O encrypt DEVICE`"
        raise ConfigError(f"{problem}; {advice}") from error


def _discard_identity(state: Path) -> None:
    """Remove the keys of an enrolment that has not ended. Keys that were plain are not reused."""
    for name in (*folders.SLOTS_FILES, device.KEYS_FILE):
        files.remove(state / name)
    _set_aside(state / ENCRYPTED_FOLDER)


def _set_aside(folder: Path) -> list[str]:
    """Rename a folder, or remove it if it contains no file."""
    if not folder.exists():
        return []
    numbered = (folder.with_name(f"{folder.name}{SET_ASIDE_SUFFIX}{n}") for n in itertools.count(1))
    target = next(each for each in numbered if not each.exists())
    folder.rename(target)
    files.sync_folder(folder.parent)
    if not any(names for _, _, names in target.walk()):
        # In edge-node.service, the folder of the emergency reserve is a mount point, and stays.
        shutil.rmtree(target, ignore_errors=True)
        return []
    advice = "delete that folder if you do not need its files"
    if fscrypt.key_identifier(target):
        advice = (
            "it is encrypted and may hold the only copy of volumes; keep it and the state folder,"
            " and read it with `edgectl node unlock --mounted`"
        )
    return [f"renamed {folder} to {target}; {advice}"]
