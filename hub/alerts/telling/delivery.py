"""Delivers alert notifications, retrying each receiver independently.

`hub.alerts.loop` commits the outbox together with the alerts, so no notification is
lost when the hub restarts.
"""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec
from msgspec import Struct, field

from edge import files
from edge.api.alerts import AlertRow
from edge.errors import ConfigError, StoreError, Unreachable
from hub.alerts.telling import messages, outbox, sending, ways
from hub.alerts.telling.outbox import Notice, Outbox
from hub.alerts.telling.ways import Email, Way, Webhook
from hub.intake.writer import Desk
from hub.store.records import Batch

KEPT = "alerts-outbox"
"""Key of the outbox in the database's metadata."""
LOOK_EVERY = 5.0
"""Seconds between checks of the outbox and of ``alerts.toml``."""

Say = Callable[[str], None]


class Rest(Struct, frozen=True):
    """A receiver's number of consecutive failures and the time of its next retry."""

    failures: int = 0
    until: float = 0.0


class Delivery(Struct, kw_only=True):
    """Sends the outbox's notifications to the configured receivers."""

    desk: Desk
    folder: Path
    say: Say
    box: Outbox = field(default_factory=Outbox)
    ways: Mapping[str, Way] = field(default_factory=dict)
    rests: dict[str, Rest] = field(default_factory=dict)
    content: bytes | None = None
    """The last content read from ``alerts.toml``."""
    problem: str = ""
    """The file's current error, remembered so that it is logged only once."""

    def open(self) -> None:
        """Load the stored outbox; start with an empty one if it is corrupt."""
        try:
            self.box = msgspec.json.decode(self.desk.kept(KEPT) or "{}", type=Outbox)
        except (msgspec.MsgspecError, UnicodeError, RecursionError):
            self.desk.tell("damaged", KEPT, "cannot read pending notifications")

    def added(self, rows: tuple[AlertRow, ...]) -> dict[str, str]:
        """Queue notifications; return the metadata to commit with the alerts."""
        if not rows:
            return {}
        self.box = outbox.add(self.box, rows, self.desk.clock())
        return self._serialise()

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        while True:
            self.learn()
            try:
                while await self.deliver():
                    pass
            except StoreError as error:
                self.say(str(error))
            await asyncio.sleep(LOOK_EVERY)

    def learn(self) -> None:
        """Reload ``alerts.toml`` if it changed; report an invalid file and skip it."""
        path = self.folder / ways.FILE
        try:
            content = files.read(path, at_most=ways.FILE_MAX) or b""
            if content == self.content:
                return
            self.content = content
            self.ways = ways.parse(content, str(path))
        except ConfigError as error:
            if str(error) != self.problem:
                self.problem = str(error)
                self.desk.tell("untold", ways.FILE, self.problem)
                self.say(self.problem)
            return
        self.problem = ""
        self.rests = {}
        self.box = outbox.known(self.box, self.ways)
        self.say(f"alerts go to: {ways.shown(self.ways)}")

    async def deliver(self) -> bool:
        """Send each receiver its next notification; return whether any succeeded."""
        now = self.desk.clock()
        due = {
            name: pending
            for name in self.ways
            if (pending := outbox.due(self.box, name, now))
            and now >= self.rests.get(name, Rest()).until
        }
        delivered = await asyncio.gather(*(self._notify(*each) for each in due.items()))
        if any(delivered):
            await self.desk.archive.commit(Batch(meta=self._serialise()))
        return any(delivered)

    async def _notify(self, name: str, notification: Notice) -> bool:
        try:
            fleet, now = self.desk.state.ledger.fleet, self.desk.clock()
            await asyncio.to_thread(send, self.ways[name], notification, fleet, now)
        except Unreachable as error:
            failures = self.rests.get(name, Rest()).failures + 1
            until = self.desk.clock() + outbox.rest(failures)
            self.rests[name] = Rest(failures, until)
            if failures == 1:  # once per outage, not per attempt
                self.desk.tell("untold", name, f"{error}; will retry")
            return False
        self.rests.pop(name, None)
        self.box = outbox.done(self.box, name, notification)
        return True

    def _serialise(self) -> dict[str, str]:
        return {KEPT: msgspec.json.encode(self.box).decode()}


def send(receiver: Way, notification: Notice, fleet: str, now: float) -> None:
    """Send one notification; raise `Unreachable` unless it is accepted."""
    match receiver:
        case Webhook():
            content = messages.body(notification, fleet)
            sending.post(
                receiver,
                content,
                messages.headers(notification, content, receiver.key, now),
            )
        case Email():
            sending.mail(receiver, messages.mail(notification, fleet, receiver))


def rehearse(folder: Path, fleet: str, now: float) -> dict[str, str]:
    """Send a test alert to all receivers; return each one's error, or ""."""
    path = folder / ways.FILE
    content = files.read(path, at_most=ways.FILE_MAX) or b""
    row = AlertRow(
        id=f"trial-{now:.0f}",
        kind="trial",
        text="this is a test alert; nothing is wrong",
        began_at=now,
    )
    errors: dict[str, str] = {}
    for name, receiver in ways.parse(content, str(path)).items():
        try:
            send(receiver, Notice(number=0, at=now, row=row), fleet, now)
            errors[name] = ""
        except Unreachable as error:
            errors[name] = str(error)
    return errors
