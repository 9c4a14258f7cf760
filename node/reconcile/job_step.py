"""Decides the next actions for a job's container.

`node.runs` decides which run is due and how often to retry it. Its container is then
created and started like any other. The last run's container is kept for its log,
without its secrets, until the next run.
"""

from msgspec.structs import replace

from edge.model import ReplicaStatus, conditions
from node.containers.actions import Action, Stop, WipeSecrets
from node.reconcile import backoff, holds, next_step
from node.reconcile.next_step import ReplicaStep, ReplicaStepInput
from node.rollout.bake_time import HealthSample
from node.rollout.crash_loops import CRASH_LOOP_THRESHOLD
from node.runs.job_state import JobState


def plan_job(inputs: ReplicaStepInput, job: JobState) -> ReplicaStep:
    """Return the next container actions and the status of a job; no actions if none are due."""
    idle = _cleanup_actions(inputs) if job.attempt is None else ()
    step = ReplicaStep(
        state=job.state,
        is_healthy=job.is_healthy,
        reason=job.reason,
        actions=idle,
        wake_at=job.wake_at,
    )
    if stops := _stops_for_switch(inputs):
        return replace(step, actions=stops)
    if job.has_started:
        return replace(step, actions=_stop_actions(inputs, job))
    if job.state != "done" and (stop := _site_stop(inputs)):
        return ReplicaStep(state="ready", is_healthy=True, reason=stop, actions=idle)
    waiting = None if job.state == "done" else next_step.wait_for_image_or_secrets(inputs)
    if waiting is not None:
        return waiting
    return step if job.attempt is None else _start(inputs, step)


def _stops_for_switch(inputs: ReplicaStepInput) -> tuple[Action, ...]:
    """Return the stops for a layout switch: of a run, or of a service that had the job's name."""
    switch = next((e for e in inputs.replica.holds if e.code == conditions.SWITCH_HOLD), None)
    if switch is None:
        return ()
    running = (each for each in (inputs.current, *inputs.others) if each and each.is_running)
    return tuple(Stop(slot=e.slot, container=e.id, reason=switch.reason) for e in running)


def _site_stop(inputs: ReplicaStepInput) -> str:
    """Return the reason if an operator has stopped the job at its site, or ""."""
    return next((e.reason for e in inputs.replica.holds if e.code == conditions.STOP_HOLD), "")


def _start(inputs: ReplicaStepInput, step: ReplicaStep) -> ReplicaStep:
    """Return the actions that start a job's due run, or wait for a backoff or a host port."""
    if inputs.now < backoff.retry_at(inputs.record):
        return next_step.wait_for_restart_backoff(inputs)
    blocked = next_step.wait_for_free_host_port(inputs)
    starting = replace(step, state="starting", actions=next_step.start_actions(inputs))
    return blocked or starting


def job_health_sample(status: ReplicaStatus, state: JobState) -> HealthSample:
    """Summarise a job's health, for deciding whether its new revision is rolled back.

    The rollout's deadline does not apply while the job runs, because the job's own timeout may be
    longer. A scheduled run that failed on the job's previous device has a time but no name here.
    It must not roll this device back, possibly long after the rollout. Neither must a triggered run
    that was interrupted, as by a power cut.
    """
    job = status.job
    is_inherited = bool(job and job.ended_at and job.next_at and not job.run)
    is_excused = is_inherited or state.is_interrupted
    has_failed = status.state == "failed" and not is_excused
    return HealthSample(
        slot=status.slot,
        version=status.version,
        has_begun=has_failed,
        is_healthy=status.healthy or (status.state == "failed" and is_excused),
        is_unhealthy=has_failed,
        failures=0,
        consecutive_failures=CRASH_LOOP_THRESHOLD if has_failed else 0,
        reason=status.reason,
        is_job=True,
    )


def _stop_actions(inputs: ReplicaStepInput, job: JobState) -> tuple[Action, ...]:
    """Return the action that stops a job that has exceeded its timeout or storage limit.

    After `edgectl stop --site`, a running job is allowed to finish. A job without a timeout is
    stopped instead, because it might never finish. A shutdown stops every job.
    """
    current = inputs.current
    shutdown = (each.reason for each in inputs.replica.holds if each.code == holds.SHUTDOWN_HOLD)
    reason = job.stop_reason or inputs.storage_violation or next(shutdown, "")
    if (run := inputs.replica.workload.run) and not run.has_timeout:
        reason = reason or _site_stop(inputs)
    if current is None or not current.is_running or not reason:
        return ()
    is_immediate = job.is_immediate or bool(inputs.storage_violation)
    stop = Stop(slot=current.slot, container=current.id, reason=reason, is_immediate=is_immediate)
    return (stop,)


def _cleanup_actions(inputs: ReplicaStepInput) -> tuple[Action, ...]:
    """Return the actions that remove an idle job's containers, except that of its last run."""
    last = max(inputs.others, key=lambda each: (each.started_at, each.name), default=None)
    actions: list[Action] = []
    for container in inputs.others:
        if container is not last or container.is_running or container.attempt is None:
            actions += next_step.teardown_actions([container], "replaced", inputs.secret_digests)
        elif container.name in inputs.secret_digests:
            actions.append(WipeSecrets(container=container.name, reason="its run finished"))
    return tuple(actions)
