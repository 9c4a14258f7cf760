"""Decides what a job needs next: work that ends, and is started again when it is due.

What is due, and how often it may be tried, `node.runs` says. Here its container is made
and started like any other; the container of its last run stays until the next one, for
its log, without its secrets.
"""

from msgspec.structs import replace

from edge.model import ReplicaStatus
from node.containers.actions import Action, Stop, Wipe
from node.reconcile import backoff, next_step
from node.reconcile.next_step import Case, Step
from node.rollout.crash_loops import ENDS_MAX
from node.rollout.trial import Look
from node.runs.stand import Stand


def decide(case: Case, stand: Stand) -> Step:
    """Return the next step; no actions means nothing can or need be done now."""
    idle = _tidy(case) if stand.attempt is None else ()
    said = Step(
        state=stand.state,
        actions=idle,
        is_healthy=stand.is_healthy,
        reason=stand.reason,
        wake_at=stand.wake_at,
    )
    if stand.is_begun:
        return replace(said, actions=_stop(case, stand))
    lacking = None if stand.state == "done" else _lacking(case)
    if lacking is not None:
        return lacking
    return said if stand.attempt is None else _start(case, said)


def _lacking(case: Case) -> Step | None:
    """Return the waiting for what a job needs at its next start, None for nothing."""
    if not case.image_id:
        architecture = case.host.architecture
        reason = f"cannot run here: the image was not signed for {architecture}"
        return Step(state="failed", reason=reason)
    needs_image = case.kept is None and not case.has_image
    if reason := case.replica.waits_for:
        return Step(state="waiting", reason=reason, needs_image=needs_image)
    return Step(state="pulling", needs_image=True) if needs_image else None


def _start(case: Case, said: Step) -> Step:
    """Return how what is due is started, or what it has to wait for."""
    if case.now < backoff.ready_at(case.trail):
        return next_step.pausing(case)
    blocked = next_step.blocked(case)
    starting = replace(said, state="starting", actions=next_step.bring_up(case))
    return blocked or starting


def look_at(status: ReplicaStatus) -> Look:
    """Return how a job is doing, for the trial of its version.

    One that runs has its own time-out, which may be longer than a trial's.
    """
    has_failed = status.state == "failed"
    return Look(
        slot=status.slot,
        version=status.version,
        has_begun=has_failed,
        is_healthy=status.healthy,
        is_unhealthy=has_failed,
        failures=0,
        in_a_row=ENDS_MAX if has_failed else 0,
        reason=status.reason,
    )


def _stop(case: Case, stand: Stand) -> tuple[Action, ...]:
    """Return how a run is stopped that takes too long, or writes too much."""
    current, reason = case.current, stand.stops or case.excess
    if current is None or not current.is_running or not reason:
        return ()
    is_immediate = stand.is_immediate or bool(case.excess)
    return (
        Stop(
            slot=current.slot,
            container=current.id,
            reason=reason,
            is_immediate=is_immediate,
        ),
    )


def _tidy(case: Case) -> tuple[Action, ...]:
    """Return what goes while nothing is due: all but the container of the last run."""
    last = max(case.others, key=lambda each: (each.started_at, each.name), default=None)
    actions: list[Action] = []
    for each in case.others:
        if each is not last or each.is_running or each.attempt is None:
            actions += next_step.leave(each, "replaced", case.provided)
        elif each.name in case.provided:
            actions.append(Wipe(container=each.name, reason="its run is over"))
    return tuple(actions)
