"""Decrypts the last log lines of failing replicas with the operator's key."""

from collections.abc import Callable

from msgspec import structs

from edge import sealed_text
from edge.ctl.home.keys import OperatorKey
from edge.ctl.hub.answers import Stage, Unit
from edge.errors import EdgeError
from edge.legible import printed

LOCKED = "(its last log lines are encrypted; run `edgectl key unlock` to read them)"
Unlocked = Callable[[], OperatorKey | None]
"""Returns the operator's key, or None if that would need a passphrase."""


def opened(stage: Stage, unlocked: Unlocked) -> Stage:
    """Add each replica's last log lines to a rollout, or why they are unreadable."""
    if not any(each.log for each in stage.units):
        return stage
    key = unlocked()
    return structs.replace(stage, units=tuple(_read(each, key) for each in stage.units))


def _read(unit: Unit, key: OperatorKey | None) -> Unit:
    if unit.log is None:
        return unit
    if key is None:
        return structs.replace(unit, last_lines=(LOCKED,))
    try:
        text = sealed_text.read(unit.log, key.seal, key.opener)
    except EdgeError as error:
        return structs.replace(unit, last_lines=(f"({error})",))
    return structs.replace(unit, last_lines=tuple(map(printed, text.splitlines())))
