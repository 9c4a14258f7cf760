"""Container Device Interface (CDI) names, such as ``nvidia.com/gpu=all``.

A device reports its CDI names in `edge.model.Facts.devices`, beside its device files. Every release
accepts them there, whereas one old device would remove a new field from all reports of the fleet.
"""

import re
from collections.abc import Collection, Iterable, Sequence

from edge.util.text_utils import join_truncated

NAME_LENGTH_MAX = 256
_VENDOR_OR_CLASS = r"[A-Za-z][\w.-]*[A-Za-z0-9]"  # a single letter crashes Podman 4's parser
_NAME = rf"{_VENDOR_OR_CLASS}/{_VENDOR_OR_CLASS}=[A-Za-z0-9](?:[\w.:-]*[A-Za-z0-9])?"


def is_name(entry: str) -> bool:
    """Return whether an entry of ``devices`` is a valid CDI name: ``vendor/class=name``."""
    is_possible = not entry.startswith("/") and len(entry) <= NAME_LENGTH_MAX
    return is_possible and re.fullmatch(_NAME, entry, re.ASCII) is not None


def select_names(entries: Iterable[str]) -> tuple[str, ...]:
    """Return the CDI names among the entries of ``devices``."""
    return tuple(filter(is_name, entries))


def missing_reason(name: str, reported: Collection[str], problems: Sequence[str]) -> str | None:
    """Return why a machine cannot provide a CDI device, or None if it can."""
    if name in reported:
        return None
    kind = name.partition("=")[0]
    names = select_names(reported)
    similar = [each for each in names if each.startswith(f"{kind}=")] or names
    hints = [f"it has {join_truncated(similar)}"] if similar else []
    hints += sorted(problems, key=lambda problem: kind not in problem)[:1]
    hint = "; ".join(hints) or "it has no usable CDI spec in /etc/cdi or /var/run/cdi"
    return f"has no CDI device {name} ({hint})"
