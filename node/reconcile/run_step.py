"""Decides the next actions for a job's container.

`node.runs` decides which run is due and how often to retry it. Its container is then
created and started like any other. The last run's container is kept for its log,
without its secrets, until the next run.
"""

from msgspec.structs import replace

from edge.model import ReplicaStatus
from node.containers.actions import Action, Stop, Wipe
from node.reconcile import backoff, next_step
from node.reconcile.next_step import Case, Step
from node.rollout.crash_loops import ENDS_MAX
from node.rollout.trial import Look
from node.runs.stand import Stand


def decide(inputs: Case, job: Stand) -> Step:
    """Return a job's next step; it has no actions if none are due."""
    idle = _tidy(inputs) if job.attempt is None else ()
    step = Step(
        state=job.state,
        actions=idle,
        is_healthy=job.is_healthy,
        reason=job.reason,
        wake_at=job.wake_at,
    )
    if job.is_begun:
        return replace(step, actions=_stop(inputs, job))
    waiting = None if job.state == "done" else _missing_prerequisite(inputs)
    if waiting is not None:
        return waiting
    return step if job.attempt is None else _start(inputs, step)


def _missing_prerequisite(inputs: Case) -> Step | None:
    """Return the step that waits for a job's image or secrets, or None."""
    if not inputs.image_id:
        architecture = inputs.host.architecture
        reason = f"cannot run here: the image was not signed for {architecture}"
        return Step(state="failed", reason=reason)
    needs_image = inputs.kept is None and not inputs.has_image
    if reason := inputs.replica.waits_for:
        return Step(state="waiting", reason=reason, needs_image=needs_image)
    return Step(state="pulling", needs_image=True) if needs_image else None


def _start(inputs: Case, step: Step) -> Step:
    """Return the step that starts the due run, or waits for a backoff or port."""
    if inputs.now < backoff.ready_at(inputs.trail):
        return next_step.pausing(inputs)
    blocked = next_step.blocked(inputs)
    starting = replace(step, state="starting", actions=next_step.bring_up(inputs))
    return blocked or starting


def look_at(status: ReplicaStatus) -> Look:
    """Return a job's health sample, for the bake time of its revision.

    A running job does not start the deadline, because its own timeout may be longer.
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


def _stop(inputs: Case, job: Stand) -> tuple[Action, ...]:
    """Return the action that stops a run over its timeout or storage limit."""
    current, reason = inputs.current, job.stops or inputs.excess
    if current is None or not current.is_running or not reason:
        return ()
    is_immediate = job.is_immediate or bool(inputs.excess)
    return (
        Stop(
            slot=current.slot,
            container=current.id,
            reason=reason,
            is_immediate=is_immediate,
        ),
    )


def _tidy(inputs: Case) -> tuple[Action, ...]:
    """Return the cleanup for an idle job: only the last run's container stays."""
    last = max(
        inputs.others,
        key=lambda container: (container.started_at, container.name),
        default=None,
    )
    actions: list[Action] = []
    for container in inputs.others:
        if container is not last or container.is_running or container.attempt is None:
            actions += next_step.leave(container, "replaced", inputs.provided)
        elif container.name in inputs.provided:
            actions.append(Wipe(container=container.name, reason="its run finished"))
    return tuple(actions)
