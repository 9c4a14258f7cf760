"""Watch by long polls: a deploy, a deletion or a drain, until it is over.

Nothing depends on the watcher: whoever stops watching is told how to come back.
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

POLL_FOR = 20.0  # seconds one question stays open; proxies cut at 30 or 60
REDRAW_EVERY = 1.0  # seconds; the time left is shown to the second
RETRY_AFTER = 1.0  # seconds, while the hub does not answer
TIMEOUT = 120.0
"""Seconds a deploy without a rollout is watched; a rollout has its own deadline."""
GONE, BROKEN = 404, 500

Shape = TypeVar("Shape")
Ask = Callable[[str, float], tuple[Shape | None, str]]
"""Takes an ETag and how long to wait; returns what differs, or None, and its ETag."""
Tell = Callable[[Stage], None]


class Watch(Generic[Shape]):
    """Long polls of one thing, with a deadline or for as long as it takes."""

    def __init__(self, ask: Ask[Shape], timeout: float | None) -> None:
        """``timeout`` in seconds from now, None for ever."""
        self._ask = ask
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self._etag = ""
        self._trouble = ""

    @property
    def left(self) -> float:
        """Return the seconds until the time is up."""
        if self._deadline is None:
            return POLL_FOR
        return self._deadline - time.monotonic()

    def look(self, patience: float) -> Shape | None:
        """Return what differs, None when nothing did for as long as ``patience``."""
        left = self.left
        try:
            wait = max(0.0, min(patience, left)) if self._etag else 0.0
            found, self._etag = self._ask(self._etag, wait)
        except (Unreachable, RequestError) as error:
            if isinstance(error, RequestError) and error.status < BROKEN:
                raise
            self._say(str(error))
            time.sleep(max(0.0, min(RETRY_AFTER, left)))
            return None
        if found is not None:
            self._trouble = ""
        return found

    def _say(self, trouble: str) -> None:
        if trouble != self._trouble:
            terminal.tell(f"  {trouble}; asking again")
            self._trouble = trouble


def everywhere(hub: Hub, name: str, workloads: Sequence[Workload]) -> Ask[Stage]:
    """Return how to ask for a deployment without waves (`edge.ctl.rollout.at_once`)."""

    def ask(etag: str, wait: float) -> tuple[Stage | None, str]:
        status, etag = hub.status(name, etag, wait)
        found = at_once.stage(status, workloads) if status else None
        return (hub.opened(found) if found else None), etag

    return ask


def until_there(
    opened: Fleet,
    deployment: Deployment,
    timeout: float | None,
    *,
    allow_unplaced: bool,
) -> Status:
    """Watch until the version works everywhere; raise `Ended` for another end."""
    began = time.monotonic()
    name, version = deployment.name, deployment.version
    ask: Ask[Stage] = partial(opened.hub.stage, name)
    if not is_staged(deployment):
        ask = everywhere(opened.hub, name, deployment.workloads)
        timeout = TIMEOUT if timeout is None else timeout
    last = until_over(ask, name, version, live.view(), timeout=timeout)
    status, _ = opened.hub.status(name)
    assert status is not None  # noqa: S101 - only a question with an ETag has no answer
    if status.unplaced and not allow_unplaced:
        problem = few(
            [each.problem or each.slot for each in status.unplaced], joint="; "
        )
        raise Ended(Exit.ROLLOUT_FAILED, f"cannot place all of {name}: {problem}")
    terminal.tell(outcome.ending(last, f"{time.monotonic() - began:.1f} s"))
    return status


def is_staged(deployment: Deployment) -> bool:
    """Return whether it goes through waves: without a way back it is all at once."""
    return deployment.rollout is not None and deployment.fallback > 0


def until_over(  # noqa: PLR0913 - what is watched, where it is shown, for how long
    ask: Ask[Stage],
    name: str,
    version: int,
    shown: View,
    *,
    timeout: float | None = None,
    tell: Tell = lambda _: None,
) -> Stage:
    """Return the stage in which ``version`` is done, or waits for its promote.

    Raises `Ended` for another end.

    ``tell`` is called with each stage that differs from the one before.
    """
    watch = Watch(ask, timeout)
    stage: Stage | None = None
    try:
        while watch.left > 0:
            is_ticking = shown.is_live and stage is not None
            found = watch.look(REDRAW_EVERY if is_ticking else POLL_FOR)
            stage = found or stage
            if stage is None or stage.version < version:
                continue
            shown.show(
                rollout_text.picture(stage, time.time()), rollout_text.news(stage)
            )
            if found is not None:
                tell(found)
                if _is_done(found, version):
                    return found
    except KeyboardInterrupt as stop:
        words = f"`edgectl ps {name}` shows what runs"
        if stage is None or stage.strategy:
            hold = f"`edgectl rollout pause {name}` holds it"
            words = f"`edgectl rollout watch {name}` comes back, {hold}"
        problem = f"watching no more, {name} {version} goes on: {words}"
        raise Ended(Exit.INTERRUPTED, problem) from stop
    lines = rollout_text.news(stage) if stage is not None else ()
    raise _timed_out(f"{name} {version}", timeout or 0.0, lines)


def until_gone(hub: Hub, name: str, version: int, timeout: float) -> None:
    """Return when no device that is heard of runs any of a deployment."""
    watch, shown = Watch(partial(hub.status, name), timeout), Log()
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
            shown.show((), lines)
    except RequestError as error:
        if error.status == GONE:
            return
        raise
    raise _timed_out(f"deleting {name}", timeout, lines)


def until_left(
    hub: Hub, nodes: frozenset[str], timeout: float, staying: Collection[str] = ()
) -> None:
    """Return when only ``staying`` slots are left on drained devices that are heard."""
    shown, deadline = Log(), time.monotonic() + timeout
    lines: tuple[str, ...] = ()
    while time.monotonic() < deadline:
        rows = hub.replicas()
        left = [row for row in draining.left(rows, nodes) if row.slot not in staying]
        if not left:
            return
        lines = draining.lines(draining.about(rows, (row.slot for row in left)))
        shown.show((), lines)
        time.sleep(RETRY_AFTER)
    raise _timed_out(f"draining {', '.join(sorted(nodes))}", timeout, lines)


def _is_done(stage: Stage, version: int) -> bool:
    """Return whether it is over and well; raise `Ended` when it is over otherwise."""
    match outcome.judge(stage, version):
        case Done() | Ready() as found:
            if found.waiting:
                who = few(list(found.waiting))
                terminal.tell(f"  offline, to get it when they are back: {who}")
            if isinstance(found, Done) and found.remark:
                terminal.tell(f"  {found.remark}")
            return True
        case Overtaken() as other:
            late = f"someone signed version {other.version} meanwhile"
            problem = f"cannot finish {stage.name} {version}: {late}"
            raise Ended(Exit.OVERTAKEN, problem)
        case Failed() | Held() as found:
            for line in rollout_text.trouble(stage):
                terminal.tell(f"  {line}")
            raise Ended(Exit.ROLLOUT_FAILED, found.problem)
        case _:
            return False


def _timed_out(subject: str, timeout: float, lines: tuple[str, ...]) -> Ended:
    """Return the end of a command whose time is up, with what was seen last."""
    last = f"; last seen: {'; '.join(lines)}" if lines else ""
    problem = f"cannot wait longer for {subject} than {timeout:g} s"
    return Ended(Exit.TIMED_OUT, f"{problem}: it goes on{last}")
