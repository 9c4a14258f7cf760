"""How a recovery file appears in the fleet's list of trusted keys.

A recovery file is kept offline. If the other keys are lost, it controls the fleet and decrypts its
secrets. It has two entries in the list:

- A spare root key.
- An operator that never expires, and whose signing key was discarded. edgectl encrypts each secret
  for all operators, so even its older releases encrypt for the recovery file.

The operator's name contains the start of the root key. That links the two entries without a new
field, which older releases would reject.
"""

from edge.documents import Operator, Trust
from edge.trust.authority import TIMESTAMP_MAX

NAME_PREFIX = "recovery-file:"
ROOT_ID_LENGTH = 8  # characters of the root key; enough to tell 16 keys apart


def entry_name(root: str) -> str:
    """Return the name of the operator entry that stands for a recovery file's root key."""
    return NAME_PREFIX + root[:ROOT_ID_LENGTH]


def build_entry(root: str, key: str, seal: str) -> Operator:
    return Operator(name=entry_name(root), key=key, seal=seal, expires_at=TIMESTAMP_MAX)


def is_entry_name(name: str) -> bool:
    return name.startswith(NAME_PREFIX)


def entries(trust: Trust) -> tuple[Operator, ...]:
    """Return the operator entries of recovery files; there are two during a replacement."""
    return tuple(each for each in trust.operators if is_entry_name(each.name))


def signing_operators(trust: Trust) -> tuple[Operator, ...]:
    """Return the operators without the entries of recovery files, which cannot sign."""
    return tuple(each for each in trust.operators if not is_entry_name(each.name))


def spare_root_keys(trust: Trust) -> tuple[str, ...]:
    """Return the root keys that are in recovery files."""
    names = {each.name for each in entries(trust)}
    return tuple(key for key in trust.root.keys if entry_name(key) in names)
