"""Splits a state file, so that release 0.3.0 can still read it after a rollback.

That release rejects a whole file if it contains an ID such as ``shop/web~shop-7.2``. So the entries
that name such a replica are stored in a second file. An entry is an item of the file's top-level
list, or of a list or dictionary in one of its fields. Each entry is written atomically, but the two
files are not.
"""

import re
from typing import Any

import msgspec

_NUMBERED_ID = re.compile(rb'"[a-z0-9-]+/[a-z0-9-]+~[a-z0-9-]+\.[0-9]')

Entry = tuple[str, int | str, Any]
"""The field's name ("" for a top-level list), the index or key, and the value."""


def split_entries(content: bytes) -> tuple[bytes, list[Entry]]:
    """Return JSON without the entries that 0.3.0 cannot read, and those entries."""
    if not _NUMBERED_ID.search(content):
        return content, []
    root = msgspec.json.decode(content)
    fields = root if isinstance(root, dict) else {"": root}
    entries: list[Entry] = []
    for name, items in fields.items():
        if isinstance(items, dict | list):
            pairs = items.items() if isinstance(items, dict) else enumerate(items)
            entries += [
                (name, key, value)
                for key, value in pairs
                if _NUMBERED_ID.search(msgspec.json.encode((key, value)))
            ]
    for name, key, _ in reversed(entries):
        del fields[name][key]
    return msgspec.json.encode(root), entries


def merge_entries(root: Any, entries: list[Entry]) -> bytes:  # noqa: ANN401 - any JSON value
    """Undo `split_entries` for decoded JSON, which 0.3.0 may have changed meanwhile."""
    fields = root if isinstance(root, dict) else {"": root}
    for name, key, value in entries:
        if isinstance(key, int):
            fields.setdefault(name, []).insert(key, value)
        else:
            fields.setdefault(name, {})[key] = value
    return msgspec.json.encode(root)
