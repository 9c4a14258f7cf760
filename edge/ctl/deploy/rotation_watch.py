"""Waits for a secret rotation by long polling. The rotation does not depend on the watcher."""

import time
from collections.abc import Collection
from functools import partial

from edge import secret_rotation
from edge.api.deployments import Status
from edge.ctl.deploy import watch
from edge.ctl.deploy.planning.planner import PreparedDeploy
from edge.ctl.deploy.watch import LONG_POLL_SECONDS, LongPoller, timed_out
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.hub.api import HubClient
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.output.live import PlainTextProgressView
from edge.ctl.rollout.stability import StabilityTracker
from edge.ctl.secrets import rotation
from edge.text_utils import join_truncated


def wait_for_deploy(
    fleet: Fleet, draft: PreparedDeploy, timeout: float | None, *, allow_unplaced: bool
) -> Status:
    """Wait for a deploy, and for the rotation of the secrets that it supplies or hands over."""
    deployment = draft.deployment
    began = time.monotonic()
    tracker = StabilityTracker(
        workloads=deployment.workloads,
        is_compose=draft.is_compose,
        is_new=draft.plan.is_new_version,
    )
    deploy = partial(
        watch.wait_until_deployed,
        fleet,
        deployment,
        allow_unplaced=allow_unplaced,
        tracker=tracker,
    )
    is_handover = draft.before is not None and draft.before.scope != deployment.scope
    if not (
        (draft.is_compose or is_handover) and secret_rotation.services_with_secrets(deployment)
    ):
        return deploy(timeout)
    if timeout is None and deployment.rollout is None:
        timeout = watch.DEFAULT_WATCH_TIMEOUT

    def time_left() -> float | None:
        return timeout and max(min(1, timeout), round(timeout - time.monotonic() + began))

    # An unchanged revision comes last, as its replicas may fail until they have a corrected value.
    if draft.plan.is_new_version:
        status = deploy(timeout)
        wait_until_rotated(fleet.hub, deployment.name, time_left())
        return status
    wait_until_rotated(fleet.hub, deployment.name, timeout)
    return deploy(time_left())


def wait_until_rotated(
    hub: HubClient, name: str, timeout: float | None, workloads: Collection[str] = ()
) -> None:
    """Wait until no online replica is rotating; raise if a value breaks one, or on a timeout.

    The online replicas of ``workloads`` must also be healthy.
    """
    poller = LongPoller(partial(hub.list_replicas_if_changed, name), timeout)
    log = PlainTextProgressView()
    lines: tuple[str, ...] = ()
    while poller.seconds_left > 0:
        rows = poller.poll(LONG_POLL_SECONDS)
        if rows is None:
            continue
        users = [each for each in rows if each.workload in workloads and each.node]
        if users and not any(each.rotation for each in users):
            problem = "the secret is set, but this hub is too old to report a rotation"
            raise CommandExit(ExitCode.FAILURE, f"cannot wait: {problem}; upgrade edge-hub")
        progress = rotation.rotation_progress(name, rows)
        down = [
            e for e in progress.current if e in users and not e.healthy and e.state != "unknown"
        ]
        lines = (*progress.details, *(f"{rotation.label(e)}: {e.state}" for e in down))
        log.show((), lines)
        if progress.failed:
            problem = f"{name}: {progress.summary}; run {progress.advice}"
            raise CommandExit(ExitCode.ROLLOUT_FAILED, problem)
        if progress.pending or down:
            continue
        if offline := join_truncated(map(rotation.label, progress.offline)):
            if not any(each.state != "unknown" for each in progress.current):
                problem = f"cannot confirm the new value: {offline} will get it on reconnecting"
                raise CommandExit(ExitCode.TIMED_OUT, problem)
            terminal.print_message(f"warning: offline replicas rotate on reconnecting: {offline}")
        return
    raise timed_out(f"the secret rotation of {name}", timeout or 0.0, lines)
