"""The loop that looks at the fleet, keeps what it finds, and tells of it.

It waits until the hub has heard who is there: a hub that just started, or asks devices
for what it lost, would take silence for trouble.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

import msgspec
from msgspec import Struct, field

from edge.api.alerts import AlertRow, Alerts
from edge.errors import StoreError
from edge.events.parts import Parts
from edge.legible import few
from hub.alerts import conditions, course, situation
from hub.alerts.course import Watch
from hub.alerts.shapes import Alert, Book
from hub.alerts.situation import Situation, Tally
from hub.alerts.telling.delivery import Delivery
from hub.intake.writer import Desk
from hub.store.records import Batch
from hub.store.state import State

KEPT = "alerts"
"""Where the database has them."""
OFFSET = "clock_offset_s"
"""The figure of devices that says how far the hub's clock is ahead of theirs."""
LOOK_EVERY = 20.0
"""Seconds; a look at 1,000 devices takes about 10 ms."""
SETTLES_FOR = 120.0
"""Seconds after which whoever is there has come back to a hub or broker that started;
twice what the hub itself grants (`hub.fleet.devices.RETURN_WITHIN`)."""

Say = Callable[[str], None]


class Lookout(Struct, kw_only=True):
    """What is remembered between two looks."""

    desk: Desk
    tell: Callable[[tuple[AlertRow, ...]], Mapping[str, str]] = lambda _: {}
    """Takes news, and returns what is to be written with them."""
    watch: Watch = field(default_factory=Watch)
    returns: Tally = field(default_factory=Tally)
    restarts: Tally = field(default_factory=Tally)
    shown: Book = field(default_factory=Book)
    """As it is shown and was told; what was not written yet is in ``unwritten``."""
    unwritten: Mapping[str, str] = field(default_factory=dict)

    def open(self) -> None:
        """Go on with what was kept; a damaged book is an empty one."""
        try:
            book = msgspec.json.decode(self.desk.kept(KEPT) or "{}", type=Book)
        except (msgspec.MsgspecError, UnicodeError, RecursionError):
            self.desk.tell("damaged", KEPT, "cannot read the kept alerts: begins anew")
            book = Book()
        self.watch = Watch(book=book)
        self._show()

    async def look(self) -> None:
        """Look once; raise `StoreError` if it could not be kept."""
        state, now = self.desk.state, self.desk.clock()
        if is_settled(state, now):
            self.watch = course.step(
                self.watch, conditions.look(self._look_at(now)), now
            )
        if self.watch.book != self.shown:
            self._tell()
        if self.unwritten:
            await self.desk.archive.commit(Batch(meta=self.unwritten))
            self.unwritten = {}

    def _tell(self) -> None:
        """Say what is new; the next write has the alerts, and whom to tell of them."""
        book, found = self.watch.book, news(self.shown, self.watch.book)
        for each in found:
            what = "ended" if each.ended_at else "began"
            text = f"{each.kind} {what}: {each.text}"
            parts = _parts(each, self.desk.state)
            self.desk.tell("alert", few(each.subjects), text, **parts)
        self.unwritten = {
            KEPT: msgspec.json.encode(book).decode(),
            **self.tell(tuple(each.row for each in found)),
        }
        self._show()

    def _show(self) -> None:
        book = self.shown = self.watch.book
        self.desk.alerts = Alerts(
            alerts=tuple(each.row for each in book.open),
            ended=tuple(each.row for each in book.ended),
        )
        self.desk.agenda.publish_fleet()
        self.desk.changes.notify()

    def _look_at(self, now: float) -> Situation:
        state = self.desk.state
        view = state.view(now)
        names: Iterable[str] = view.standings
        returns = {name: self.desk.returns.get(name, 0) for name in names}
        self.returns = situation.count(self.returns, returns, now)
        self.restarts = situation.count(self.restarts, _restarts(state), now)
        return Situation(
            view=view,
            now=now,
            courses=state.courses,
            stranded={name: each.stranded for name, each in state.evidence.items()},
            returns=self.returns.counts,
            restarts=self.restarts.counts,
            clocks={name: self._ahead(name) for name in names},
            quiet=frozenset(state.ledger.quiet(now)),
        )

    def _ahead(self, node: str) -> float:
        """Return by how much a device's clock was ahead when it last said so."""
        return -self.desk.history.latest(node).get(OFFSET, 0.0)


async def run(desk: Desk, folder: Path, say: Say) -> None:
    """Look now and then, and tell whoever ``folder`` names, until cancelled."""
    await desk.adopted.wait()
    delivery = Delivery(desk=desk, folder=folder, say=say)
    delivery.open()
    lookout = Lookout(desk=desk, tell=delivery.added)
    lookout.open()
    async with asyncio.TaskGroup() as group:
        group.create_task(delivery.run())
        while True:
            await asyncio.sleep(LOOK_EVERY)
            try:
                await lookout.look()
            except StoreError as error:
                say(str(error))


def is_settled(state: State, now: float) -> bool:
    """Return whether it is known who is there."""
    is_known = now - state.listens_since >= SETTLES_FOR
    return state.is_adopted and is_known and not state.recovery.is_asking


def news(before: Book, after: Book) -> tuple[Alert, ...]:
    """Return the alerts that are to be told: begun for a while, or ended after that."""
    told = {each.id for each in before.open if each.is_told}
    over = {each.id for each in before.ended}
    begun = (each for each in after.open if each.is_told and each.id not in told)
    ended = (each for each in after.ended if each.id not in over)
    return (*begun, *ended)


def _parts(alert: Alert, state: State) -> Parts:
    """Return site and device of an alert's event, if it is about one."""
    found = Parts()
    if len(alert.sites) == 1:
        found["site"] = alert.sites[0]
    if len(alert.subjects) == 1 and alert.subjects[0] in state.ledger.names:
        found["node"] = alert.subjects[0]
    return found


def _restarts(state: State) -> Mapping[str, int]:
    return {
        f"{status.slot} on {heard.report.node}": status.restarts
        for heard in state.heard.values()
        for status in heard.report.replicas
    }
