"""The root keys that a fleet has had, and the fingerprints with which people identify them.

An operator's new machine downloads every version of the fleet's key list, and checks them against
the fleet's fingerprint. The fingerprint is a hash of two things:

- The current root keys, so that a former key cannot sign a different history.
- The first root keys, so that a hub cannot invent earlier versions with operators of its own.

A new device needs no earlier version, so a join file pins only the current keys
(`edge.trust.ledger.root_fingerprint`).
"""

import hashlib
from collections.abc import Iterable
from itertools import pairwise

from edge.documents import KeySet, Trust
from edge.trust.ledger import Ledger, root_fingerprint


def fingerprint(anchor: str, root: KeySet) -> str:
    """Return the fingerprint that identifies the fleet while ``root`` are its root keys.

    ``anchor`` is the fingerprint of the fleet's first root keys. It is returned unchanged for those
    keys, and is hashed together with any later ones.
    """
    current = root_fingerprint(root)
    if current == anchor:
        return anchor
    return "sha256:" + hashlib.sha256(f"{anchor} {current}".encode()).hexdigest()


def fingerprints(ledger: Ledger) -> dict[str, KeySet]:
    """Return every fingerprint that the fleet has had, with its root keys."""
    return {fingerprint(ledger.anchor, each): each for each in ledger.roots}


def removed_keys(ledger: Ledger) -> frozenset[str]:
    """Return the former root keys."""
    current = ledger.trust.root.keys if ledger.trust else ()
    return frozenset(key for each in ledger.roots for key in each.keys).difference(current)


def last_rotation(key_lists: Iterable[Trust]) -> Trust | None:
    """Return the newest key list that replaced or removed a root key."""
    pairs = pairwise(key_lists)
    rotations = [new for old, new in pairs if not set(old.root.keys) <= set(new.root.keys)]
    return rotations[-1] if rotations else None
