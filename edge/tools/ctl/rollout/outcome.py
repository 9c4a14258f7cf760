"""Classifies a rollout's state from the hub; this decides edgectl's exit code.

- Done: the hub reports it as done. Offline devices update when they reconnect. The hub never
  reopens a rollout, so it counts as in progress while all of its replicas are starting again,
  while a device that has reconnected is still updating, or while a site has yet to switch.
- Ready: both revisions of a blue-green rollout run, until the operator promotes.
- Failed: it was rolled back or aborted, and all online devices run the previous revision, if
  there is one, or have timed out. While they are rolling back it is still in progress.
- Stalled: it paused by itself, because a device failed under ``on_failure = "pause"``
  or the deadline passed. A pause by an operator counts as in progress. A finished rollout is
  stalled too if devices reject the revision for lack of valid health reports.
- Superseded: a later revision was signed.
"""

from collections.abc import Iterable, Iterator

import msgspec

from edge.documents import Deployment
from edge.model.conditions import UNVERIFIED_HARDWARE, UNVERIFIED_STOPPED
from edge.model.switches import SWITCHING
from edge.names import replica_of, workload_of
from edge.status.rollout_status import (
    ROLLED_BACK_PHASES,
    describe_closures,
    describe_switches,
    diagnose_blocked_devices,
    format_health,
    is_paused_by_operator,
    retry_command,
    stuck_rollback_advice,
)
from edge.tools.ctl.hub.rollout_views import RolloutReplicaView, RolloutView
from edge.util.text_utils import join_truncated, names_by_reason

STARTUP_STATES = frozenset({"pulling", "stopping", "starting"})
FINISHED_PHASES = frozenset({"done", "promotable"})
DEFAULT_FAILURE_REASON = "a replica failed"
UNVERIFIED_CAUSES = {
    "hours": "it first starts with its `hours`, and an alert follows if it fails then",
    "clock": "a device lacks the time or the time zone for its `hours`",
    "reload": "the program may have rejected its reloaded files; `edgectl restart` tests them",
    "failed": "it failed when it last started",
    UNVERIFIED_STOPPED: "it is stopped at some sites, which test it when they are started",
    UNVERIFIED_HARDWARE: "some replicas wait for hardware, or for a dependency that does",
}


class RolloutInProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout has not finished yet."""


class RolloutDone(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout finished; ``waiting`` devices are offline and update later."""

    waiting: tuple[str, ...] = ()
    remark: str = ""
    """A remaining problem, such as a device that rolled back on its own."""


class RolloutReadyToPromote(msgspec.Struct, frozen=True, kw_only=True):
    """A blue-green rollout is ready to be promoted; ``waiting`` lists the offline devices."""

    waiting: tuple[str, ...] = ()


class RolloutFailed(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout failed or was aborted; ``problem`` is the error message."""

    problem: str


class RolloutStalled(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout paused by itself or has blocked devices, and needs an operator's decision."""

    problem: str


class RolloutSuperseded(msgspec.Struct, frozen=True, kw_only=True):
    """The rollout was superseded, because a later revision was deployed."""

    version: int


RolloutOutcome = (
    RolloutInProgress
    | RolloutDone
    | RolloutReadyToPromote
    | RolloutFailed
    | RolloutStalled
    | RolloutSuperseded
)


def has_staged_rollout(deployment: Deployment) -> bool:
    """Return whether a deployment rolls out in stages, which needs a revision to roll back to."""
    return deployment.fallback > 0


def classify_rollout(rollout: RolloutView, version: int) -> RolloutOutcome:
    """Return the outcome so far of the rollout of revision ``version``."""
    if rollout.version > version:
        return RolloutSuperseded(version=rollout.version)
    is_unfinished = _is_restarting(rollout) or _is_catching_up(rollout)
    if rollout.version < version or is_paused_by_operator(rollout) or is_unfinished:
        return RolloutInProgress()
    if rollout.phase == "paused" or (rollout.phase == "done" and rollout.stranded):
        return RolloutStalled(problem=_stalled_message(rollout))
    if rollout.phase in FINISHED_PHASES and not rollout.switches:
        waiting = _outdated_offline_devices(rollout)
        done = RolloutDone(waiting=waiting, remark=rollout.reason)
        return done if rollout.phase == "done" else RolloutReadyToPromote(waiting=waiting)
    is_switching = any(each.code == SWITCHING for each in rollout.switches)
    if rollout.phase in ROLLED_BACK_PHASES and not (is_switching and rollout.fallback):
        return RolloutFailed(problem=_failure_message(rollout))
    return RolloutInProgress()


def _outdated_offline_devices(rollout: RolloutView) -> tuple[str, ...]:
    """Return the offline devices that lack the revision; they get it only when they are back."""
    offline = (each for each in rollout.units if not (each.online or each.bad))
    return tuple(sorted({each.node for each in offline if each.version != rollout.version}))


def _is_restarting(rollout: RolloutView) -> bool:
    """Return whether a finished staged rollout has no healthy replica, but may get one."""
    if rollout.phase != "done" or not rollout.fallback or rollout.stranded:
        return False
    return not _healthy_count(rollout) and any(e.online and not e.bad for e in rollout.units)


def _is_catching_up(rollout: RolloutView) -> bool:
    """Return whether a finished rollout has updating replicas, and no failure to report first."""
    if rollout.phase not in FINISHED_PHASES or rollout.stranded or stuck_replicas_problem(rollout):
        return False
    return bool(updating_replicas(rollout))


def updating_replicas(rollout: RolloutView) -> tuple[RolloutReplicaView, ...]:
    """Return the online replicas that are on their way to the revision, but do not serve it yet.

    A device reports the new revision as soon as it begins to pull the image. During one replica's
    bake time, the next may be waiting for its turn, with the old revision still assigned.
    """
    failed = {each.node for each in failed_replicas(rollout)}
    excused = {UNVERIFIED_STOPPED, UNVERIFIED_HARDWARE}
    online = [each for each in rollout.units if each.online and each.node not in failed]
    online = [e for e in online if not (e.missing_need or e.unverified in excused)]
    online = [each for each in online if not each.waits_for]
    unproved = [each for each in online if each.wanted == rollout.version and not each.proved]
    starting = [
        each
        for each in unproved
        if not each.healthy and (rollout.fallback or each.state in STARTUP_STATES)
    ]
    has_queue = unproved and rollout.fallback and rollout.phase in {"rolling", "done"}
    queued = [each for each in online if has_queue and 0 < each.wanted < rollout.version]
    # A replica that waits for its update window is not assigned the revision yet.
    outdated = [each for each in online if 0 < each.version < each.wanted == rollout.version]
    return (*outdated, *starting, *queued)


def _healthy_count(rollout: RolloutView) -> int:
    """Count the verified replicas, and those that a finished staged rollout does not wait for."""
    late = rollout.version if rollout.fallback else None
    return sum(e.proved or (e.healthy and e.version == late and not e.bad) for e in rollout.units)


def _format_counts(rollout: RolloutView) -> str:
    active = [each for each in rollout.units if each.unverified != UNVERIFIED_STOPPED]
    verified = tuple(each for each in active if not each.unverified)
    online = tuple(each for each in verified if each.online)
    up = _healthy_count(msgspec.structs.replace(rollout, units=online))
    counts = format_health(up, len(active) - len(verified), len(active))
    stopped = len(rollout.units) - len(active)
    return f"{counts}, {stopped} stopped" if stopped else counts


def format_rollout_success(rollout: RolloutView, took: str = "") -> str:
    """Return the final line of a successful rollout; ``took`` is its duration."""
    subject = f"{rollout.name}: revision {rollout.version}"
    after = took and f" ({took})"
    if rollout.phase != "promotable":
        healthy = _format_counts(rollout) + after
        if shortfall := _describe_shortfall(rollout):
            return f"warning: {subject} is only partly deployed, {healthy}; {shortfall}"
        offline = (e for e in rollout.units if e.node and not (e.online or e.closed_until))
        gone = join_truncated(sorted({each.node for each in offline}))
        return f"{subject} deployed, {healthy}" + (f"; offline: {gone}" if gone else "")
    promote = f"`edgectl rollout promote {rollout.name}` switches to it"
    abort = f"`edgectl rollout abort {rollout.name}` removes it"
    return f"{subject} runs beside revision {rollout.fallback}{after}: {promote}, {abort}"


def _describe_shortfall(rollout: RolloutView) -> str:
    """Return why a finished rollout has not reached every replica, or ""."""
    if failed_replicas(rollout):
        return f"retry with `{retry_command(rollout.name, rollout.version)}`"
    if missing := describe_missing_needs(rollout.units):
        return missing
    closed = [e for e in rollout.units if e.closed_until and e.version != rollout.version]
    offline = set(_outdated_offline_devices(rollout)) - {each.node for each in closed}
    if places := list(filter(None, (join_truncated(sorted(offline)), describe_closures(closed)))):
        return f"not yet on {' and '.join(places)}"
    unplugged = {e.node for e in rollout.units if e.unverified == UNVERIFIED_HARDWARE}
    if nodes := join_truncated(sorted(unplugged)):
        return f"no hardware on {nodes}"
    unscheduled = join_truncated(each.slot for each in rollout.units if not each.node)
    return f"no device for {unscheduled}" if unscheduled else ""


def unverified_warnings(rollout: RolloutView) -> Iterator[str]:
    """Yield a warning for the workloads whose health in the new revision is not verified yet."""
    codes = sorted({(workload_of(e.slot), e.unverified) for e in rollout.units if e.unverified})
    for code, names in names_by_reason(codes).items():
        yield f"warning: {join_truncated(names)}: not verified: {UNVERIFIED_CAUSES.get(code, code)}"


def ignored_rule_warnings(rollout: RolloutView) -> Iterator[str]:
    """Yield a warning for each ``fail_on`` rule that was already firing before the update."""
    ignored = sorted({(each.node, rule) for each in rollout.units for rule in each.ignored_rules})
    for rule, nodes in names_by_reason(ignored).items():
        state = f"alert rule {rule} was firing before the update on {join_truncated(nodes)}"
        yield f"warning: {state}, so it cannot fail revision {rollout.version} there"


def describe_missing_needs(units: Iterable[RolloutReplicaView]) -> str:
    """Name the dependencies whose absence keeps a site from being updated; "" if there are none."""
    missing = sorted({f"{e.missing_need} at {e.site}" for e in units if e.missing_need})
    return f"waiting for {join_truncated(missing)}: offline or unschedulable" if missing else ""


def stuck_replicas_problem(rollout: RolloutView) -> str:
    """Return an error if replicas rejected a finished revision but work with an older one, or "".

    A replica that fails with both revisions proves nothing about the new one.
    """
    failed = failed_replicas(rollout) if rollout.phase == "done" else ()
    stuck = sorted({e.node for e in failed if e.healthy and e.version != rollout.version})
    if not stuck:
        return ""
    subject = f"cannot finish revision {rollout.version} of {rollout.name}"
    problem = f"it failed on {join_truncated(stuck)} and was rolled back only there"
    retry = f"deploy it again, or run `{retry_command(rollout.name, rollout.version)}`"
    return f"{subject}: {problem}; to retry, {retry}"


def broken_replicas_problem(rollout: RolloutView) -> str:
    """Return an error if replicas are down after a finished revision, as before it, or ""."""
    failed = failed_replicas(rollout)
    down = join_truncated(f"{e.slot} on {e.node}" for e in failed if e.online and not e.healthy)
    problem = f"revision {rollout.version} of {rollout.name} is deployed, but has not repaired"
    remedy = f"deploy a fix, or choose a revision from `edgectl rollout history {rollout.name}`"
    return f"{problem} {down}; {remedy}" if down else ""


def failed_replicas(rollout: RolloutView) -> tuple[RolloutReplicaView, ...]:
    """Return the replicas on which the new revision failed."""
    return tuple(each for each in rollout.units if each.bad)


def failed_on_all_devices(rollout: RolloutView) -> bool:
    """Return whether the new revision failed on every replica."""
    return bool(rollout.units) and len(failed_replicas(rollout)) == len(rollout.units)


def _failure_message(rollout: RolloutView) -> str:
    subject = f"cannot deploy revision {rollout.version} of {rollout.name}"
    otherwise = "an operator aborted it" if rollout.phase == "aborted" else DEFAULT_FAILURE_REASON
    back = f"; rolled back to revision {rollout.fallback}" if rollout.fallback else ""
    if remaining := rollout.nodes_not_rolled_back:
        back += f", except on {join_truncated(remaining)}"
    returned = (e for e in rollout.units if e.online and 0 < e.version == rollout.fallback)
    if down := [each.slot for each in returned if not each.healthy]:
        back += f"; still not healthy: {join_truncated(down)}"
    back += "".join(f"; {line}" for line in describe_switches(rollout.switches))
    advice = "" if rollout.phase == "aborted" else "; fix the cause and deploy again"
    if remedy := stuck_rollback_advice(rollout):
        advice = f"; {remedy}"
    return f"{subject}: {_why(rollout, otherwise)}{back}{advice}"


def _stalled_message(rollout: RolloutView) -> str:
    subject = f"cannot continue revision {rollout.version} of {rollout.name}"
    if rollout.stranded and (rollout.phase == "done" or not failed_replicas(rollout)):
        problem, command = diagnose_blocked_devices(rollout)
        return f"{subject}: {problem}; as an operator, run `{command}`"
    if not rollout.strategy:  # a default rollout pauses for no other reason
        # Without --to, the undo of a failed undo would deploy the first failed revision again.
        undo = f"edgectl rollout undo {rollout.name} --to {rollout.fallback}"
        return (
            f"{subject}: {_why(rollout, DEFAULT_FAILURE_REASON)}; it is not rolled back, because "
            "the new program may have changed data; deploy a fix, or run "
            f"`{undo}` if the old program can read that data"
        )
    abort = f"`edgectl rollout abort {rollout.name}`"
    advice = f"run `edgectl rollout resume {rollout.name}` or {abort}"
    if failed_on_all_devices(rollout):
        advice = f"run {abort}, or deploy a fixed revision"
    elif failed_replicas(rollout):
        resume = f"`edgectl rollout resume {rollout.name}` skips the failed devices"
        advice = f"{resume}, {abort} rolls it back"
    return f"{subject}: {_why(rollout, DEFAULT_FAILURE_REASON)}; it is paused: {advice}"


def _why(rollout: RolloutView, otherwise: str) -> str:
    """Return why a rollout stopped, adding a failed device if the hub's reason names none."""
    reason = rollout.reason or otherwise
    unnamed = [each for each in failed_replicas(rollout) if each.node not in reason]
    if not unnamed or len(unnamed) < len(failed_replicas(rollout)):
        return reason
    first = unnamed[0]
    detail = f": {first.reason}" if first.reason else ""
    return f"{reason} ({replica_of(first.slot)} on {first.node}{detail})"
