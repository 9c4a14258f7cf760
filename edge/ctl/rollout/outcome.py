"""Classifies a rollout's state from the hub; this decides edgectl's exit code.

- Done: the hub reports it as done. Offline devices update when they reconnect.
- Ready: both revisions of a blue-green rollout run, until the operator promotes.
- Failed: it was rolled back or aborted, and all online devices run the previous
  revision, if there is one. While they are rolling back it is still in progress.
- Stalled: it paused by itself, because a device failed under ``on_failure = "pause"``
  or the deadline passed. A pause by an operator counts as in progress.
- Superseded: a later revision was signed.
"""

import msgspec

from edge.ctl.hub.answers import Stage, Unit
from edge.names import Slot, replica_of

TAKEN_BACK = frozenset({"failed", "aborted"})
FAILED = "a device failed"


class Going(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout has not finished yet."""


class Done(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout finished; ``waiting`` devices are offline and update later."""

    waiting: tuple[str, ...] = ()
    remark: str = ""
    """A remaining problem, such as a device that rolled back on its own."""


class Ready(msgspec.Struct, frozen=True, kw_only=True):
    """Blue-green is ready to promote; ``waiting`` devices are offline."""

    waiting: tuple[str, ...] = ()


class Failed(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout failed or was aborted; ``problem`` is the error message."""

    problem: str


class Held(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout paused by itself and needs an operator's decision."""

    problem: str


class Overtaken(msgspec.Struct, frozen=True, kw_only=True):
    """A later revision was signed."""

    version: int


Outcome = Going | Done | Ready | Failed | Held | Overtaken


def judge(stage: Stage, version: int) -> Outcome:
    """Return the outcome so far of the rollout of revision ``version``."""
    if stage.version > version:
        return Overtaken(version=stage.version)
    if stage.version < version:
        return Going()
    if stage.phase in {"done", "promotable"}:
        return _success(stage)
    if stage.phase in TAKEN_BACK:
        return Failed(problem=_failure_message(stage))
    if stage.phase == "paused" and not is_paused_by_hand(stage):
        return Held(problem=_stalled_message(stage))
    return Going()


def _success(stage: Stage) -> Done | Ready:
    if stage.phase == "promotable":
        return Ready(waiting=_offline_pending(stage))
    return Done(waiting=_offline_pending(stage), remark=stage.reason)


def ending(stage: Stage, took: str = "") -> str:
    """Return the final line of a successful rollout; ``took`` is its duration."""
    what, after = f"{stage.name}: revision {stage.version}", took and f" ({took})"
    if stage.phase != "promotable":
        up = sum(each.proved for each in stage.units)
        return f"{what} deployed, {up}/{len(stage.units)} replicas healthy{after}"
    promote = f"`edgectl rollout promote {stage.name}` switches to it"
    abort = f"`edgectl rollout abort {stage.name}` removes it"
    return f"{what} runs beside revision {stage.fallback}{after}: {promote}, {abort}"


def is_paused_by_hand(stage: Stage) -> bool:
    command = stage.control
    if command is None or stage.phase != "paused":
        return False
    return command.action == "pause" and command.target == stage.version


def failures(stage: Stage) -> tuple[Unit, ...]:
    """Return the replicas on which the new revision failed."""
    return tuple(each for each in stage.units if each.bad)


def is_hopeless(stage: Stage) -> bool:
    """Return whether the new revision failed on every replica."""
    return bool(stage.units) and len(failures(stage)) == len(stage.units)


def _offline_pending(stage: Stage) -> tuple[str, ...]:
    return tuple(sorted({each.node for each in stage.units if _is_missing(each)}))


def _is_missing(unit: Unit) -> bool:
    return not unit.online and unit.version != unit.wanted


def _failure_message(stage: Stage) -> str:
    subject = f"cannot deploy revision {stage.version} of {stage.name}"
    otherwise = "an operator aborted it" if stage.phase == "aborted" else FAILED
    back = f"; rolled back to revision {stage.fallback}" if stage.fallback else ""
    return f"{subject}: {_why(stage, otherwise)}{back}"


def _stalled_message(stage: Stage) -> str:
    subject = f"cannot continue revision {stage.version} of {stage.name}"
    abort = f"`edgectl rollout abort {stage.name}`"
    advice = f"`edgectl rollout resume {stage.name}` or {abort}"
    if is_hopeless(stage):
        advice = f"{abort}, or `edgectl deploy` a fixed revision"
    elif failures(stage):
        resume = f"`edgectl rollout resume {stage.name}` skips the failed devices"
        advice = f"{resume}, {abort} rolls it back"
    return f"{subject}: {_why(stage, FAILED)}; it is paused: {advice}"


def _why(stage: Stage, otherwise: str) -> str:
    """Return the hub's reason, plus the first failed device if it names none."""
    reason = stage.reason or otherwise
    unnamed = [each for each in failures(stage) if each.node not in reason]
    if not unnamed or len(unnamed) < len(failures(stage)):
        return reason
    first = unnamed[0]
    detail = f": {first.reason}" if first.reason else ""
    return f"{reason} ({replica_of(Slot(first.slot))} on {first.node}{detail})"
