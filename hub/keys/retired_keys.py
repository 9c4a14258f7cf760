"""The hub's signing keys from before a rekey, which only open the key slots of devices.

A device that was switched off during the rekey has no other slot for the hub.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path

from edge import sealing
from edge.errors import ConfigError
from edge.model.encryption import EncryptionStatus
from edge.sealing import SigningKey
from edge.util import files

RETIRED_KEYS_FILE = "hub.key.retired"
FILE_MAX_BYTES = 16 * 1024  # a key takes 44 bytes


def load(folder: Path) -> tuple[SigningKey, ...]:
    """Return the retired keys; raise `ConfigError` if their file is damaged."""
    path = folder / RETIRED_KEYS_FILE
    content = files.read(path, at_most=FILE_MAX_BYTES) or b""
    try:
        return tuple(SigningKey(sealing.from_text(each)) for each in content.decode().split())
    except ValueError as error:
        raise ConfigError(f"cannot use {path}: it is damaged; restore it from a backup") from error


def save(folder: Path, keys: Iterable[SigningKey]) -> None:
    """Replace the retired keys; without any, remove their file."""
    if seeds := dict.fromkeys(sealing.to_text(each.seed) for each in keys):
        files.write(folder / RETIRED_KEYS_FILE, "\n".join(seeds).encode())
    else:
        files.remove(folder / RETIRED_KEYS_FILE)


def is_needed(
    retired: SigningKey, current: SigningKey, statuses: Mapping[str, EncryptionStatus | None]
) -> bool:
    """Return whether a device may still have a slot for a retired key.

    ``statuses`` has the last report of each encrypted device that is not revoked. A report that
    does not list the current key is older than the rekey.
    """
    old = sealing.exchange_of(retired.public)
    new = sealing.exchange_of(current.public)
    return any(not e or old in e.hub_keys or new not in e.hub_keys for e in statuses.values())
