"""Watches a deploy, deletion, drain or move by long polling until it finishes.

The operation does not depend on the watcher. An interrupted watch prints how to resume
it.
"""

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Generic, TypeVar

from edge.api.deployments import Status
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.hub.api import HubClient
from edge.ctl.hub.rollout_views import RolloutView
from edge.ctl.output import live, terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.output.live import PlainTextProgressView, RolloutProgressView
from edge.ctl.rollout import all_at_once, drain_status, outcome, rollout_text, stability
from edge.ctl.rollout.move_progress import MoveProgress, MoveTracker
from edge.ctl.rollout.stability import StabilityTracker
from edge.documents import Deployment
from edge.errors import RequestError, Unreachable
from edge.model import Workload
from edge.placement import slot_kinds
from edge.text_utils import join_truncated

LONG_POLL_SECONDS = 20.0  # proxies close requests after 30 or 60 s
REDRAW_INTERVAL = 1.0  # seconds; the time left is shown to the second
RETRY_INTERVAL = 1.0  # seconds, while the hub does not answer
SETTLE_POLL_INTERVAL = 0.25  # seconds, while the outcome depends on the time
OFFLINE_HINT = (
    "note: if a site has no uplink, `edgectl bundle export` writes its updates to a drive"
)
DEFAULT_WATCH_TIMEOUT = 120.0
"""Seconds to watch a deploy that has no rollout waves. A rollout has its own deadline."""
TIMEOUT_LINES_SHOWN = 10  # the status lists unhealthy replicas first
HTTP_NOT_FOUND = 404
HTTP_SERVER_ERROR = 500

T = TypeVar("T")
PollFunction = Callable[[str, float], tuple[T | None, str]]
"""A long-poll request: (ETag, seconds to wait) → (new state or None if unchanged, ETag)."""
RolloutChangeCallback = Callable[[RolloutView], None]


class LongPoller(Generic[T]):
    """Long-polls one resource, with an optional deadline."""

    def __init__(self, ask: PollFunction[T], timeout: float | None) -> None:
        """Set the deadline to ``timeout`` seconds from now; None means no deadline."""
        self._poll = ask
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self._etag = ""
        self._last_error = ""

    @property
    def seconds_left(self) -> float:
        if self._deadline is None:
            return LONG_POLL_SECONDS
        return self._deadline - time.monotonic()

    def poll(self, max_wait: float) -> T | None:
        """Return the changed state, or None if nothing changed within ``max_wait``."""
        left = self.seconds_left
        try:
            wait = max(0.0, min(max_wait, left)) if self._etag else 0.0
            state, self._etag = self._poll(self._etag, wait)
        except (Unreachable, RequestError) as error:
            if isinstance(error, RequestError) and error.status < HTTP_SERVER_ERROR:
                raise
            if str(error) != self._last_error:
                terminal.print_message(f"  {error}; retrying")
                self._last_error = str(error)
            time.sleep(max(0.0, min(RETRY_INTERVAL, left)))
            return None
        if state is not None:
            self._last_error = ""
        return state


def all_at_once_rollout_poller(
    hub: HubClient, name: str, workloads: Sequence[Workload]
) -> PollFunction[RolloutView]:
    """Return a function that long-polls the progress of a deploy without rollout waves."""

    def ask(etag: str, wait: float) -> tuple[RolloutView | None, str]:
        status, etag = hub.status(name, etag, wait)
        rollout = all_at_once.rollout_from_status(status, workloads) if status else None
        return (hub.decrypt_rollout_logs(rollout) if rollout else None), etag

    return ask


def _stability_poller(
    hub: HubClient, name: str, tracker: StabilityTracker
) -> PollFunction[RolloutView]:
    """Like `all_at_once_rollout_poller`, but a replica passes only if it stays up."""
    status: Status | None = None
    shown: RolloutView | None = None

    def ask(etag: str, wait: float) -> tuple[RolloutView | None, str]:
        nonlocal status, shown
        wait = min(wait, SETTLE_POLL_INTERVAL) if tracker.is_timing else wait
        update, etag = hub.status(name, etag, wait)
        status = update or status
        before = shown
        shown = tracker.review(status, time.monotonic()) if status else None
        return (hub.decrypt_rollout_logs(shown) if shown and shown != before else None), etag

    return ask


def wait_until_deployed(
    fleet: Fleet,
    deployment: Deployment,
    timeout: float | None,
    *,
    allow_unplaced: bool,
    tracker: StabilityTracker | None = None,
) -> Status:
    """Watch until the revision is healthy everywhere; raise on any other outcome."""
    tracker = tracker or StabilityTracker(workloads=deployment.workloads)
    began = time.monotonic()
    name = deployment.name
    version = deployment.version
    ask: PollFunction[RolloutView] = partial(fleet.hub.get_rollout_status, name)
    if not has_staged_rollout(deployment):
        ask = _stability_poller(fleet.hub, name, tracker)
        timeout = DEFAULT_WATCH_TIMEOUT if timeout is None else timeout
    with reporting_data(fleet, deployment):
        last = watch_rollout(ask, name, version, live.create_progress_view(), timeout=timeout)
        if problem := outcome.stuck_replicas_problem(last):
            for line in rollout_text.format_failures(last):
                terminal.print_message(f"  {line}")
            raise CommandExit(ExitCode.ROLLOUT_FAILED, problem)
        status, _ = fleet.hub.status(name)
        assert status is not None  # noqa: S101 - only a request with an ETag returns None
        is_unchecked = tracker.is_compose and has_staged_rollout(deployment)
        if is_unchecked and (problem := stability.failing_replicas_problem(status)):
            raise CommandExit(ExitCode.ROLLOUT_FAILED, problem)
    if status.unplaced and not allow_unplaced:
        problem = join_truncated([e.problem or e.slot for e in status.unplaced], separator="; ")
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"cannot schedule all of {name}: {problem}")
    if status.unplaced and not any(each.node for each in last.units):
        terminal.print_message(OFFLINE_HINT)
    took = f"{time.monotonic() - began:.1f} s"
    terminal.print_message(outcome.format_rollout_success(last, took))
    return status


@contextmanager
def reporting_data(fleet: Fleet, deployment: Deployment) -> Iterator[None]:
    """Print what the outcome of the update that the block watches means for the volumes."""
    try:
        yield
    except CommandExit as error:
        if error.code in {ExitCode.ROLLOUT_FAILED, ExitCode.TIMED_OUT} and deployment.version > 1:
            from edge.ctl.deploy import data_report

            for line in data_report.describe_failure(fleet, deployment, may_wait=True):
                terminal.print_message(line)
        raise
    if deployment.version > 1 and any(each.replicate for each in deployment.workloads):
        from edge.ctl.volumes import failed_update

        for line in failed_update.lag_warnings(deployment, fleet.hub.nodes()):
            terminal.print_message(line)


def has_staged_rollout(deployment: Deployment) -> bool:
    """Return whether a deployment rolls out in waves, which needs a revision to roll back to."""
    return deployment.rollout is not None and deployment.fallback > 0


def watch_rollout(  # noqa: PLR0913 - what is watched, where it is shown, for how long
    poll: PollFunction[RolloutView],
    name: str,
    version: int,
    view: RolloutProgressView,
    *,
    timeout: float | None = None,
    on_change: RolloutChangeCallback = lambda _: None,
) -> RolloutView:
    """Watch until revision ``version`` is done or ready to promote; return that state.

    Raises on any other outcome. The callback is called with each new state.
    """
    watch = LongPoller(poll, timeout)
    rollout: RolloutView | None = None
    try:
        while watch.seconds_left > 0:
            is_ticking = view.redraws_in_place and rollout is not None
            update = watch.poll(REDRAW_INTERVAL if is_ticking else LONG_POLL_SECONDS)
            rollout = update or rollout
            if rollout is None or rollout.version < version:
                continue
            frame = rollout_text.live_view_lines(rollout, time.time())
            view.show(frame, rollout_text.progress_log_lines(rollout))
            if update is not None:
                on_change(update)
                if _is_done(update, version):
                    return update
                if update.phase == "done" and timeout is None:  # the hub has no deadline any more
                    timeout = DEFAULT_WATCH_TIMEOUT
                    watch = LongPoller(poll, timeout)
    except KeyboardInterrupt as stop:
        advice = f"`edgectl ps {name}` shows its replicas"
        if rollout is None or rollout.strategy:
            pause_hint = f"`edgectl rollout pause {name}` pauses the rollout"
            advice = f"`edgectl rollout watch {name}` resumes watching, {pause_hint}"
        problem = f"stopped watching; revision {version} of {name} continues: {advice}"
        raise CommandExit(ExitCode.INTERRUPTED, problem) from stop
    lines = rollout_text.progress_log_lines(rollout) if rollout is not None else ()
    if rollout is not None and any(each.node and not each.online for each in rollout.units):
        terminal.print_message(OFFLINE_HINT)
    raise timed_out(f"revision {version} of {name}", timeout or 0.0, lines)


def wait_until_deleted(hub: HubClient, name: str, version: int, timeout: float) -> None:
    """Wait until no online device runs any replica of the deployment."""
    watch = LongPoller(partial(hub.status, name), timeout)
    log = PlainTextProgressView()
    lines: tuple[str, ...] = ()
    try:
        while watch.seconds_left > 0:
            status = watch.poll(LONG_POLL_SECONDS)
            if status is None:
                continue
            if status.version > version:
                problem = f"cannot finish deleting {name}: someone deployed it again"
                raise CommandExit(ExitCode.OVERTAKEN, problem)
            if status.version == version and drain_status.is_fully_deleted(status.replicas):
                return
            lines = drain_status.format_replicas(status.replicas)
            log.show((), lines)
    except RequestError as error:
        if error.status == HTTP_NOT_FOUND:
            return
        raise
    raise timed_out(f"the deletion of {name}", timeout, lines)


def wait_until_scaled_down(
    hub: HubClient, deployment: Deployment, timeout: float, reduced: Collection[str]
) -> Status:
    """Wait until no online device runs a replica that the revision no longer has.

    Raises if an offline device may still run such a replica of a workload named in ``reduced``.
    """
    name = deployment.name
    version = deployment.version
    watch = LongPoller(partial(hub.status, name), timeout)
    log = PlainTextProgressView()
    lines: tuple[str, ...] = ()
    while watch.seconds_left > 0:
        status = watch.poll(LONG_POLL_SECONDS)
        if status is None or status.version < version:
            continue
        if status.version > version:
            late = f"revision {status.version} was deployed meanwhile"
            problem = f"cannot finish revision {version} of {name}: {late}"
            raise CommandExit(ExitCode.OVERTAKEN, problem)
        surplus = [
            row
            for row in status.replicas
            if not any(slot_kinds.workload_has_replica(e, row.slot) for e in deployment.workloads)
        ]
        if drain_status.is_fully_deleted(surplus):
            if left := [f"{e.replica} on {e.node}" for e in surplus if e.workload in reduced]:
                problem = f"cannot confirm that {join_truncated(left)} stopped"
                effect = f"revision {version} of {name} is accepted, and applies when it reconnects"
                raise CommandExit(ExitCode.TIMED_OUT, f"{problem}: the device is offline; {effect}")
            for row in surplus:
                problem = f"{row.node} is offline and may run {row.replica} until it reconnects"
                terminal.print_message(f"warning: {problem}")
            return status
        lines = drain_status.format_replicas(surplus)
        log.show((), lines)
    raise timed_out(f"revision {version} of {name}", timeout, lines)


def wait_until_moved(
    hub: HubClient, tracker: MoveTracker, subject: str, timeout: float | None
) -> Mapping[str, str]:
    """Wait until a drain or a move has ended; return why each replica stays that did not move.

    Without a ``timeout``, the default limit restarts for as long as a device is moving data. A
    large volume can take hours, and the devices limit each step themselves.
    """
    began = time.monotonic()

    def ask(_etag: str, _wait: float) -> tuple[MoveProgress, str]:
        # In this order, a replica is never seen on its target before its move is seen.
        replicas = hub.replicas()
        nodes = hub.nodes()
        reports = nodes if tracker.moving or tracker.unconfirmed else ()
        progress = tracker.review(reports, replicas, time.monotonic() - began)
        if why := tracker.superseded_reason(nodes, is_finished=progress.is_finished):
            raise CommandExit(ExitCode.ROLLOUT_FAILED, f"cannot finish {subject}: {why}")
        return progress, ""

    limit = DEFAULT_WATCH_TIMEOUT if timeout is None else timeout
    poller = LongPoller(ask, None)
    log = PlainTextProgressView()
    deadline = began + limit
    lines: tuple[str, ...] = ()
    while time.monotonic() < deadline:
        progress = poller.poll(0.0)
        if progress is None:
            continue
        if progress.is_finished:
            return progress.problems
        if progress.is_active and timeout is None:
            deadline = time.monotonic() + limit
        lines = progress.lines
        log.show((), lines)
        time.sleep(RETRY_INTERVAL)
    raise timed_out(subject, limit, lines)


def _is_done(rollout: RolloutView, version: int) -> bool:
    """Return whether the rollout succeeded; raise if it ended in any other way."""
    match outcome.classify_rollout(rollout, version):
        case outcome.RolloutDone() | outcome.RolloutReadyToPromote() as result:
            if result.waiting:
                names = join_truncated(result.waiting)
                terminal.print_message(f"  offline devices will update on reconnecting: {names}")
            if isinstance(result, outcome.RolloutDone) and result.remark:
                terminal.print_message(f"  {result.remark}")
            return True
        case outcome.RolloutSuperseded() as other:
            late = f"revision {other.version} was deployed meanwhile"
            problem = f"cannot finish revision {version} of {rollout.name}: {late}"
            raise CommandExit(ExitCode.OVERTAKEN, problem)
        case outcome.RolloutFailed() | outcome.RolloutStalled() as result:
            for line in rollout_text.format_failures(rollout):
                terminal.print_message(f"  {line}")
            raise CommandExit(ExitCode.ROLLOUT_FAILED, result.problem)
        case _:
            return False


def timed_out(subject: str, timeout: float, lines: tuple[str, ...]) -> CommandExit:
    """Return the timeout error, with the last status seen."""
    last = f"; last seen: {join_truncated(lines, TIMEOUT_LINES_SHOWN, '; ')}" if lines else ""
    problem = f"timed out after {timeout:g} s waiting for {subject}"
    return CommandExit(ExitCode.TIMED_OUT, f"{problem}, which continues in the background{last}")
