"""Keeps the secret values that replicas still use after a newer value has arrived.

The files are copies of the signed documents, so they are encrypted for this device. They let a
replica that waits for its turn in a rotation start with its old value after a power cut.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from edge import documents, envelope, files
from edge.documents import Secret
from edge.errors import StoreError, WireError
from node.device.store import StateStore

FOLDER = "pinned-secrets"


def keep_only(store: StateStore, device: str, pinned: Iterable[tuple[str, int]]) -> None:
    """Keep a copy of exactly these (secret name, version) pairs; raise `StoreError` on failure.

    A version can be copied only while it is the newest.
    """
    folder = store.folder / FOLDER
    wanted = {_path(store, name, version): (name, version) for name, version in pinned}
    for path in set(folder.glob("*")) - wanted.keys():
        files.remove(path)
    for path, (name, version) in wanted.items():
        for data in () if path.exists() else store.envelopes(f"secret/{name}/{device}"):
            if _parse(data, name, version):
                files.write(path, data)


def read(store: StateStore, name: str, version: int) -> Secret | None:
    """Return the kept copy of a secret's version, or None if it is missing or damaged."""
    with suppress(StoreError):
        data = files.read(_path(store, name, version), at_most=envelope.ENVELOPE_MAX)
        return _parse(data, name, version) if data else None
    return None


def _parse(data: bytes, name: str, version: int) -> Secret | None:
    with suppress(WireError):
        sealed = envelope.decode(data)
        secret = documents.parse(sealed.payload_type, sealed.body)
        if isinstance(secret, Secret) and (secret.name, secret.version) == (name, version):
            return secret
    return None


def _path(store: StateStore, name: str, version: int) -> Path:
    return store.folder / FOLDER / f"{name.replace('/', '+')}.{version}.json"
