"""Keeps the secret values that replicas still use after a newer value has arrived.

The files are copies of the signed documents, so they are encrypted for this device. They let a
replica that waits for its turn in a rotation start with its old value after a power cut.
"""

from collections.abc import Iterable
from contextlib import suppress

from edge.documents import Secret, codec
from edge.errors import WireError
from node.device.store import StateStore

FOLDER = "pinned-secrets"


def keep_only(store: StateStore, device: str, pinned: Iterable[tuple[str, int]]) -> None:
    """Keep a copy of exactly these (secret name, version) pairs; raise `StoreError` on failure.

    A version can be copied only while it is the newest.
    """
    wanted = {_path(name, version): (name, version) for name, version in pinned}
    existing = store.list_files(FOLDER)
    for path in existing - wanted.keys():
        store.remove_file(path)
    for path in sorted(wanted.keys() - existing):
        name, version = wanted[path]
        for data in store.envelopes(f"secret/{name}/{device}"):
            if _parse(data, name, version):
                store.write_synced(path, data)


def read(store: StateStore, name: str, version: int) -> Secret | None:
    """Return the kept copy of a secret's version, or None if it is missing or damaged."""
    data = store.read_file(_path(name, version))
    return _parse(data, name, version) if data else None


def _parse(data: bytes, name: str, version: int) -> Secret | None:
    with suppress(WireError):
        secret = codec.parse_unverified(data)
        if isinstance(secret, Secret) and (secret.name, secret.version) == (name, version):
            return secret
    return None


def _path(name: str, version: int) -> str:
    return f"{FOLDER}/{name.replace('/', '+')}.{version}.json"
