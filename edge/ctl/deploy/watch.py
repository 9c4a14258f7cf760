"""Watches a deploy, deletion or drain by long polling until it finishes.

The operation does not depend on the watcher. An interrupted watch prints how to resume
it.
"""

import time
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Generic, TypeVar

from edge.api.deployments import Status
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.hub.answers import Stage
from edge.ctl.hub.api import Hub
from edge.ctl.output import live, terminal
from edge.ctl.output.exits import Ended, Exit
from edge.ctl.output.live import Log, View
from edge.ctl.rollout import at_once, draining, outcome, rollout_text
from edge.ctl.rollout.outcome import Done, Failed, Held, Overtaken, Ready
from edge.documents import Deployment
from edge.errors import RequestError, Unreachable
from edge.legible import few
from edge.model import Workload

POLL_FOR = 20.0  # proxies close requests after 30 or 60 s
REDRAW_EVERY = 1.0  # seconds; the time left is shown to the second
RETRY_AFTER = 1.0  # seconds, while the hub does not answer
TIMEOUT = 120.0
"""Seconds to watch a deploy without a rollout; a rollout has its own deadline."""
GONE, BROKEN = 404, 500

Shape = TypeVar("Shape")
Ask = Callable[[str, float], tuple[Shape | None, str]]
"""Takes an ETag and a wait time; returns the changed state or None, and its ETag."""
Tell = Callable[[Stage], None]


class Watch(Generic[Shape]):
    """Long-polls one resource, with an optional deadline."""

    def __init__(self, ask: Ask[Shape], timeout: float | None) -> None:
        """``timeout`` is in seconds from now; None means no deadline."""
        self._poll = ask
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self._etag = ""
        self._last_error = ""

    @property
    def left(self) -> float:
        if self._deadline is None:
            return POLL_FOR
        return self._deadline - time.monotonic()

    def look(self, max_wait: float) -> Shape | None:
        """Return the changed state, or None if nothing changed within ``max_wait``."""
        left = self.left
        try:
            wait = max(0.0, min(max_wait, left)) if self._etag else 0.0
            state, self._etag = self._poll(self._etag, wait)
        except (Unreachable, RequestError) as error:
            if isinstance(error, RequestError) and error.status < BROKEN:
                raise
            self._report_error(str(error))
            time.sleep(max(0.0, min(RETRY_AFTER, left)))
            return None
        if state is not None:
            self._last_error = ""
        return state

    def _report_error(self, message: str) -> None:
        if message != self._last_error:
            terminal.tell(f"  {message}; retrying")
            self._last_error = message


def everywhere(hub: Hub, name: str, workloads: Sequence[Workload]) -> Ask[Stage]:
    """Return a poll function for a deployment without rollout waves."""

    def ask(etag: str, wait: float) -> tuple[Stage | None, str]:
        status, etag = hub.status(name, etag, wait)
        stage = at_once.stage(status, workloads) if status else None
        return (hub.opened(stage) if stage else None), etag

    return ask


def until_there(
    opened: Fleet,
    deployment: Deployment,
    timeout: float | None,
    *,
    allow_unplaced: bool,
) -> Status:
    """Watch until the revision is healthy everywhere; raise on any other outcome."""
    began = time.monotonic()
    name, version = deployment.name, deployment.version
    ask: Ask[Stage] = partial(opened.hub.stage, name)
    if not is_staged(deployment):
        ask = everywhere(opened.hub, name, deployment.workloads)
        timeout = TIMEOUT if timeout is None else timeout
    last = until_over(ask, name, version, live.view(), timeout=timeout)
    status, _ = opened.hub.status(name)
    assert status is not None  # noqa: S101 - only a request with an ETag returns None
    if status.unplaced and not allow_unplaced:
        problem = few(
            [each.problem or each.slot for each in status.unplaced], joint="; "
        )
        raise Ended(Exit.ROLLOUT_FAILED, f"cannot schedule all of {name}: {problem}")
    terminal.tell(outcome.ending(last, f"{time.monotonic() - began:.1f} s"))
    return status


def is_staged(deployment: Deployment) -> bool:
    """Return whether it rolls out in waves, which needs a rollback target."""
    return deployment.rollout is not None and deployment.fallback > 0


def until_over(  # noqa: PLR0913 - what is watched, where it is shown, for how long
    ask: Ask[Stage],
    name: str,
    version: int,
    view: View,
    *,
    timeout: float | None = None,
    tell: Tell = lambda _: None,
) -> Stage:
    """Watch until revision ``version`` is done or ready to promote; return that state.

    Raises on any other outcome. ``tell`` is called with each new state.
    """
    watch = Watch(ask, timeout)
    stage: Stage | None = None
    try:
        while watch.left > 0:
            is_ticking = view.is_live and stage is not None
            update = watch.look(REDRAW_EVERY if is_ticking else POLL_FOR)
            stage = update or stage
            if stage is None or stage.version < version:
                continue
            view.show(
                rollout_text.picture(stage, time.time()), rollout_text.news(stage)
            )
            if update is not None:
                tell(update)
                if _is_done(update, version):
                    return update
    except KeyboardInterrupt as stop:
        advice = f"`edgectl ps {name}` shows its replicas"
        if stage is None or stage.strategy:
            pause_hint = f"`edgectl rollout pause {name}` pauses it"
            advice = f"`edgectl rollout watch {name}` resumes watching, {pause_hint}"
        problem = f"stopped watching; revision {version} of {name} continues: {advice}"
        raise Ended(Exit.INTERRUPTED, problem) from stop
    lines = rollout_text.news(stage) if stage is not None else ()
    raise _timed_out(f"revision {version} of {name}", timeout or 0.0, lines)


def until_gone(hub: Hub, name: str, version: int, timeout: float) -> None:
    """Wait until no online device runs any replica of the deployment."""
    watch, log = Watch(partial(hub.status, name), timeout), Log()
    lines: tuple[str, ...] = ()
    try:
        while watch.left > 0:
            status = watch.look(POLL_FOR)
            if status is None:
                continue
            if status.version > version:
                problem = f"cannot finish deleting {name}: someone deployed it again"
                raise Ended(Exit.OVERTAKEN, problem)
            if status.version == version and draining.is_gone(status.replicas):
                return
            lines = draining.lines(status.replicas)
            log.show((), lines)
    except RequestError as error:
        if error.status == GONE:
            return
        raise
    raise _timed_out(f"the deletion of {name}", timeout, lines)


def until_left(
    hub: Hub, nodes: frozenset[str], timeout: float, staying: Collection[str] = ()
) -> None:
    """Wait until only ``staying`` slots remain on the online drained devices."""
    log, deadline = Log(), time.monotonic() + timeout
    lines: tuple[str, ...] = ()
    while time.monotonic() < deadline:
        rows = hub.replicas()
        remaining = [
            row for row in draining.left(rows, nodes) if row.slot not in staying
        ]
        if not remaining:
            return
        lines = draining.lines(draining.about(rows, (row.slot for row in remaining)))
        log.show((), lines)
        time.sleep(RETRY_AFTER)
    raise _timed_out(f"the drain of {', '.join(sorted(nodes))}", timeout, lines)


def _is_done(stage: Stage, version: int) -> bool:
    """Return whether the rollout succeeded; raise if it ended in any other way."""
    match outcome.judge(stage, version):
        case Done() | Ready() as result:
            if result.waiting:
                names = few(list(result.waiting))
                terminal.tell(f"  offline, will update on reconnecting: {names}")
            if isinstance(result, Done) and result.remark:
                terminal.tell(f"  {result.remark}")
            return True
        case Overtaken() as other:
            late = f"revision {other.version} was deployed meanwhile"
            problem = f"cannot finish revision {version} of {stage.name}: {late}"
            raise Ended(Exit.OVERTAKEN, problem)
        case Failed() | Held() as result:
            for line in rollout_text.trouble(stage):
                terminal.tell(f"  {line}")
            raise Ended(Exit.ROLLOUT_FAILED, result.problem)
        case _:
            return False


def _timed_out(subject: str, timeout: float, lines: tuple[str, ...]) -> Ended:
    """Return the timeout error, with the last status seen."""
    last = f"; last seen: {'; '.join(lines)}" if lines else ""
    problem = f"timed out after {timeout:g} s waiting for {subject}"
    return Ended(Exit.TIMED_OUT, f"{problem}, which continues{last}")
