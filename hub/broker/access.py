"""Who may connect to the broker: revoked devices are cut off, dashboards let in.

- The revocation list names every certificate a revoked device still holds. The broker
  takes it without a restart; then whoever is connected under a revoked name is evicted.
- It is made from the database at each start and once a day, so that no crash between a
  revocation and its list leaves a device connected.
- For a broker that is not ours the list is at ``/v1/crl``. Until it has that, a
  revoked device that comes back is evicted whenever it says something.
- Revoked dashboards are on the list too, and are evicted. A dashboard publishes
  nothing, so at a broker that is not ours the eviction is repeated on a timer.
"""

import asyncio
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from edge import files, tls
from edge.errors import TrustError, Unreachable
from edge.mqtt.dial import Judge
from edge.trust.devices import VIEWER_PREFIX
from hub.broker import mosquitto
from hub.broker.mosquitto import Material, Mosquitto
from hub.intake.writer import Desk
from hub.keys import authority, enrolment
from hub.keys.enrolment import Issued
from hub.store.state import State

RENEWED_EVERY = 24 * 3600.0
AGAIN_AFTER = 1.0
"""Seconds until an eviction that failed is tried again."""
TOLD_WITHIN = 2.0
"""Seconds for the broker to pass a revocation on before it closes the connection."""
EVICT_VIEWERS_EVERY = 300.0
"""Seconds between evictions of revoked dashboards at an external broker. Reloading its
revocation list does not close a connection that was opened just before."""
CRL = "crl.pem"


class Door(Struct, frozen=True, kw_only=True):
    """The broker's address as the hub reaches it, and the broker if it is ours."""

    host: str
    port: int
    judge: Judge
    mosquitto: Mosquitto | None = None


def material(desk: Desk, state: State, now: float) -> Material:
    """Return what the hub's own broker shows and whom it refuses."""
    me = desk.identity
    serials = state.revoked_serials(now)
    return Material(
        ca=me.ca_pem,
        certificate=me.server,
        key=me.server_key,
        crl=authority.crl(me.ca, serials, now, number=int(now)),
        viewers=viewers(state, now),
    )


def viewers(state: State, now: float) -> tuple[str, ...]:
    """Return the dashboards that hold a valid certificate."""
    return tuple(
        subject.removeprefix(VIEWER_PREFIX)
        for subject, issued in sorted(state.issued.items())
        if subject.startswith(VIEWER_PREFIX)
        and any(
            each.not_after > now and not state.viewers.is_revoked(each, state.ledger)
            for each in issued
        )
    )


class Admission(Struct, kw_only=True):
    """The loop that keeps the door; ``evicted`` are names that were cut off."""

    desk: Desk
    door: Door
    folder: Path
    evicted: set[str] = field(default_factory=set)
    evicted_serials: set[int] = field(default_factory=set)
    """Revoked dashboard certificates whose name was evicted since."""
    missed: set[str] = field(default_factory=set)
    """Names that could not be reached so far; told once."""
    shown: tuple[object, ...] = ()
    """What the broker was told last, and on which day."""

    async def run(self) -> None:
        """Look whenever somebody was revoked or let in, and daily, until cancelled."""
        due = self.desk.agenda.to_admit
        due.set()
        every = RENEWED_EVERY if self.door.mosquitto else EVICT_VIEWERS_EVERY
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(every):
                    await due.wait()
            due.clear()
            if await self.look():
                due.set()
            await asyncio.sleep(AGAIN_AFTER if due.is_set() else 0)

    async def look(self) -> frozenset[str]:
        """Bring the list up to date and evict; return who could not be reached."""
        intruders, self.desk.agenda.intruders = self.desk.agenda.intruders, set()
        self.evicted -= intruders
        for name in intruders:  # its machine of a cluster may lack the revocation
            self.desk.agenda.publish_to_connected(name)
        async with self.desk.settled() as state:
            now = self.desk.clock()
            todo = [
                name
                for name in enrolment.revoked_names(state.ledger)
                if name not in self.evicted
            ]
            serials = state.revoked_serials(now)
            today = int(now // RENEWED_EVERY)
            server = self.desk.identity.server
            valid, revoked = viewers(state, now), state.revoked_viewers(now)
            key = (serials, valid, today, server)
            told = material(self.desk, state, now) if key != self.shown else None
        if todo:
            # An honest device that hears of its end stops its work; nobody else can.
            with suppress(TimeoutError):
                async with asyncio.timeout(TOLD_WITHIN):
                    await self.desk.agenda.fleet_told.wait()
        if told is not None:
            await self._tell(told)
            self.shown = key
        results = await asyncio.gather(*(self._evict(name, now) for name in todo))
        failed = {n for n, done in zip(todo, results, strict=True) if not done}
        return frozenset(failed | await self._evict_viewers(revoked, valid, now))

    async def _tell(self, told: Material) -> None:
        files.write(self.folder / CRL, told.crl)
        if self.door.mosquitto is not None:
            await self.door.mosquitto.reload(told)

    async def _evict_viewers(
        self, revoked: list[Issued], valid: tuple[str, ...], now: float
    ) -> set[str]:
        """Disconnect revoked dashboards; return the subjects for which that failed.

        A client with a valid certificate of the same name is disconnected once too.
        """
        failed = set()
        for subject in sorted({each.subject for each in revoked}):
            serials = {each.serial for each in revoked if each.subject == subject}
            name = subject.removeprefix(VIEWER_PREFIX)
            is_new = not serials <= self.evicted_serials
            may_be_back = self.door.mosquitto is None and name not in valid
            if not (is_new or may_be_back):
                continue
            if not await self._disconnect(subject, now):
                failed.add(subject)
            elif is_new:
                self.evicted_serials |= serials
                text = "disconnected the client of a revoked MQTT certificate"
                self.desk.tell("access", name, text)
        return failed

    async def _evict(self, name: str, now: float) -> bool:
        if not await self._disconnect(name, now):
            return False
        self.evicted.add(name)
        self.desk.tell("revoked", name, "closed its connection to the broker")
        # Its last will is its last word; nothing of it stays on the broker.
        self.desk.agenda.publish_again(name)
        return True

    async def _disconnect(self, name: str, now: float) -> bool:
        shown = authority.issue_eviction(self.desk.identity.ca, name, now)
        context = tls.identified_context(
            self.desk.identity.ca_pem, shown.certificate, shown.key
        )
        door = self.door
        try:
            await mosquitto.evict(
                door.host, door.port, name, tls=context, judge=door.judge
            )
        except (Unreachable, TrustError) as error:
            self.desk.backlog.counters["eviction: failed"] += 1
            if name not in self.missed:
                self.missed.add(name)
                self.desk.tell("failed", name, str(error))
            return False
        return True
