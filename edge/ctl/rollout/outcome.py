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

from edge.ctl.hub.rollout_views import RolloutView, UnitView
from edge.names import Slot, replica_of

ROLLED_BACK_PHASES = frozenset({"failed", "aborted"})
DEFAULT_FAILURE_REASON = "a device failed"


class RolloutInProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout has not finished yet."""


class RolloutDone(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout finished; ``waiting`` devices are offline and update later."""

    waiting: tuple[str, ...] = ()
    remark: str = ""
    """A remaining problem, such as a device that rolled back on its own."""


class RolloutReady(msgspec.Struct, frozen=True, kw_only=True):
    """Blue-green is ready to promote; ``waiting`` devices are offline."""

    waiting: tuple[str, ...] = ()


class RolloutFailed(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout failed or was aborted; ``problem`` is the error message."""

    problem: str


class RolloutStalled(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout paused by itself and needs an operator's decision."""

    problem: str


class RolloutSuperseded(msgspec.Struct, frozen=True, kw_only=True):
    """A later revision was signed."""

    version: int


RolloutOutcome = (
    RolloutInProgress
    | RolloutDone
    | RolloutReady
    | RolloutFailed
    | RolloutStalled
    | RolloutSuperseded
)


def classify_rollout(stage: RolloutView, version: int) -> RolloutOutcome:
    """Return the outcome so far of the rollout of revision ``version``."""
    if stage.version > version:
        return RolloutSuperseded(version=stage.version)
    if stage.version < version:
        return RolloutInProgress()
    if stage.phase in {"done", "promotable"}:
        return _success(stage)
    if stage.phase in ROLLED_BACK_PHASES:
        return RolloutFailed(problem=_failure_message(stage))
    if stage.phase == "paused" and not is_paused_by_operator(stage):
        return RolloutStalled(problem=_stalled_message(stage))
    return RolloutInProgress()


def _success(stage: RolloutView) -> RolloutDone | RolloutReady:
    if stage.phase == "promotable":
        return RolloutReady(waiting=_offline_pending(stage))
    return RolloutDone(waiting=_offline_pending(stage), remark=stage.reason)


def format_success(stage: RolloutView, took: str = "") -> str:
    """Return the final line of a successful rollout; ``took`` is its duration."""
    what, after = f"{stage.name}: revision {stage.version}", took and f" ({took})"
    if stage.phase != "promotable":
        up = sum(each.proved for each in stage.units)
        return f"{what} deployed, {up}/{len(stage.units)} replicas healthy{after}"
    promote = f"`edgectl rollout promote {stage.name}` switches to it"
    abort = f"`edgectl rollout abort {stage.name}` removes it"
    return f"{what} runs beside revision {stage.fallback}{after}: {promote}, {abort}"


def is_paused_by_operator(stage: RolloutView) -> bool:
    command = stage.control
    if command is None or stage.phase != "paused":
        return False
    return command.action == "pause" and command.target == stage.version


def failed_replicas(stage: RolloutView) -> tuple[UnitView, ...]:
    """Return the replicas on which the new revision failed."""
    return tuple(each for each in stage.units if each.bad)


def failed_everywhere(stage: RolloutView) -> bool:
    """Return whether the new revision failed on every replica."""
    return bool(stage.units) and len(failed_replicas(stage)) == len(stage.units)


def _offline_pending(stage: RolloutView) -> tuple[str, ...]:
    return tuple(sorted({each.node for each in stage.units if _is_missing(each)}))


def _is_missing(unit: UnitView) -> bool:
    return not unit.online and unit.version != unit.wanted


def _failure_message(stage: RolloutView) -> str:
    subject = f"cannot deploy revision {stage.version} of {stage.name}"
    otherwise = "an operator aborted it" if stage.phase == "aborted" else DEFAULT_FAILURE_REASON
    back = f"; rolled back to revision {stage.fallback}" if stage.fallback else ""
    return f"{subject}: {_why(stage, otherwise)}{back}"


def _stalled_message(stage: RolloutView) -> str:
    subject = f"cannot continue revision {stage.version} of {stage.name}"
    abort = f"`edgectl rollout abort {stage.name}`"
    advice = f"`edgectl rollout resume {stage.name}` or {abort}"
    if failed_everywhere(stage):
        advice = f"{abort}, or `edgectl deploy` a fixed revision"
    elif failed_replicas(stage):
        resume = f"`edgectl rollout resume {stage.name}` skips the failed devices"
        advice = f"{resume}, {abort} rolls it back"
    return f"{subject}: {_why(stage, DEFAULT_FAILURE_REASON)}; it is paused: {advice}"


def _why(stage: RolloutView, otherwise: str) -> str:
    """Return the hub's reason, plus the first failed device if it names none."""
    reason = stage.reason or otherwise
    unnamed = [each for each in failed_replicas(stage) if each.node not in reason]
    if not unnamed or len(unnamed) < len(failed_replicas(stage)):
        return reason
    first = unnamed[0]
    detail = f": {first.reason}" if first.reason else ""
    return f"{reason} ({replica_of(Slot(first.slot))} on {first.node}{detail})"
