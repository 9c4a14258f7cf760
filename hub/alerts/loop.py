"""The alert loop: evaluates the rules, stores the alerts and queues notifications.

It waits until devices have had time to reconnect. A hub that has just started, or is
recovering lost data from devices, would otherwise mistake silence for an outage.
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
"""Key of the stored alerts in the database's metadata."""
OFFSET = "clock_offset_s"
"""The device metric for how far the hub's clock is ahead of the device's."""
LOOK_EVERY = 20.0
"""Seconds; evaluating 1,000 devices takes about 10 ms."""
SETTLES_FOR = 120.0
"""Seconds for devices to reconnect after the hub or broker starts; twice the hub's own
grace period (see `hub.fleet.devices`)."""

Say = Callable[[str], None]


class Lookout(Struct, kw_only=True):
    """Evaluates the alert rules and keeps the state between evaluations."""

    desk: Desk
    tell: Callable[[tuple[AlertRow, ...]], Mapping[str, str]] = lambda _: {}
    """Queues notifications and returns the metadata to commit with the alerts."""
    watch: Watch = field(default_factory=Watch)
    returns: Tally = field(default_factory=Tally)
    restarts: Tally = field(default_factory=Tally)
    shown: Book = field(default_factory=Book)
    """The alerts as last published. ``unwritten`` holds what is not yet committed."""
    unwritten: Mapping[str, str] = field(default_factory=dict)

    def open(self) -> None:
        """Load the stored alerts; start with none if they are corrupt."""
        try:
            stored = msgspec.json.decode(self.desk.kept(KEPT) or "{}", type=Book)
        except (msgspec.MsgspecError, UnicodeError, RecursionError):
            self.desk.tell("damaged", KEPT, "cannot read stored alerts; reset them")
            stored = Book()
        self.watch = Watch(book=stored)
        self._publish()

    async def look(self) -> None:
        """Evaluate the rules once; raise `StoreError` if the result is not stored."""
        state, now = self.desk.state, self.desk.clock()
        if is_settled(state, now):
            self.watch = course.step(
                self.watch, conditions.look(self._snapshot(now)), now
            )
        if self.watch.book != self.shown:
            self._notify()
        if self.unwritten:
            await self.desk.archive.commit(Batch(meta=self.unwritten))
            self.unwritten = {}

    def _notify(self) -> None:
        """Emit events for changed alerts; stage alerts and outbox for one commit."""
        alerts, changed = self.watch.book, news(self.shown, self.watch.book)
        for alert in changed:
            change = "ended" if alert.ended_at else "began"
            text = f"{alert.kind} {change}: {alert.text}"
            parts = _event_fields(alert, self.desk.state)
            self.desk.tell("alert", few(alert.subjects), text, **parts)
        self.unwritten = {
            KEPT: msgspec.json.encode(alerts).decode(),
            **self.tell(tuple(alert.row for alert in changed)),
        }
        self._publish()

    def _publish(self) -> None:
        alerts = self.shown = self.watch.book
        self.desk.alerts = Alerts(
            alerts=tuple(each.row for each in alerts.open),
            ended=tuple(each.row for each in alerts.ended),
        )
        self.desk.agenda.publish_fleet()
        self.desk.changes.notify()

    def _snapshot(self, now: float) -> Situation:
        state = self.desk.state
        view = state.view(now)
        names: Iterable[str] = view.standings
        reconnects = {name: self.desk.returns.get(name, 0) for name in names}
        self.returns = situation.count(self.returns, reconnects, now)
        self.restarts = situation.count(self.restarts, _restarts(state), now)
        return Situation(
            view=view,
            now=now,
            courses=state.courses,
            stranded={name: each.stranded for name, each in state.evidence.items()},
            returns=self.returns.counts,
            restarts=self.restarts.counts,
            clocks={name: self._clock_skew(name) for name in names},
            quiet=frozenset(state.ledger.quiet(now)),
        )

    def _clock_skew(self, node: str) -> float:
        """Return how many seconds a device's clock was ahead in its last metrics."""
        return -self.desk.history.latest(node).get(OFFSET, 0.0)


async def run(writer: Desk, folder: Path, log: Say) -> None:
    """Evaluate alerts and notify the receivers in ``folder`` until cancelled."""
    await writer.adopted.wait()
    delivery = Delivery(desk=writer, folder=folder, say=log)
    delivery.open()
    evaluator = Lookout(desk=writer, tell=delivery.added)
    evaluator.open()
    async with asyncio.TaskGroup() as group:
        group.create_task(delivery.run())
        while True:
            await asyncio.sleep(LOOK_EVERY)
            try:
                await evaluator.look()
            except StoreError as error:
                log(str(error))


def is_settled(state: State, now: float) -> bool:
    """Return whether the hub knows which devices are online."""
    is_past_grace = now - state.listens_since >= SETTLES_FOR
    return state.is_adopted and is_past_grace and not state.recovery.is_asking


def news(before: Book, after: Book) -> tuple[Alert, ...]:
    """Return the alerts that became due for notification, or ended after one."""
    notified = {each.id for each in before.open if each.is_told}
    already_ended = {each.id for each in before.ended}
    started = (each for each in after.open if each.is_told and each.id not in notified)
    ended = (each for each in after.ended if each.id not in already_ended)
    return (*started, *ended)


def _event_fields(alert: Alert, state: State) -> Parts:
    """Return an alert event's site and device, if it has exactly one of each."""
    fields = Parts()
    if len(alert.sites) == 1:
        fields["site"] = alert.sites[0]
    if len(alert.subjects) == 1 and alert.subjects[0] in state.ledger.names:
        fields["node"] = alert.subjects[0]
    return fields


def _restarts(state: State) -> Mapping[str, int]:
    return {
        f"{status.slot} on {heard.report.node}": status.restarts
        for heard in state.heard.values()
        for status in heard.report.replicas
    }
