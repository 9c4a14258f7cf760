"""Failover's hands: feeds `failover`, writes what it learned, does what it says.

Order of every turn: look at the mesh and at what runs here, decide, write, and only
then act: who holds what is on disk before a container starts or a grant leaves.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from msgspec.structs import replace

from edge.errors import RuntimeFailure, StoreError, WireError
from edge.model import Neighbour
from edge.names import Slot
from netmesh.view import Roster, View
from node.containers.processes import started_at
from node.desired.agent import Agent
from node.desired.decide import SiteWord
from node.desired.site import Papers
from node.failover import companies, takeover_order
from node.failover.claims import WITHDRAWN, Announced
from node.failover.decide import Failover
from node.failover.owners import Owner, Saved, Tenure
from node.failover.permits_loop import Seen, Speech, Switching
from node.failover.saved import MEMORY, Memory
from node.failover.scene import Outcome, Own, Scene, Told
from node.failover.telling import site_view, trouble
from node.failover.telling.losses import Losses
from node.failover.telling.site_view import EVERY, Detours, Relay
from node.lease import lease
from node.lease.guard import Leases, soon
from node.lease.lease import Lease, Note, Voter
from node.lease.leases import Mail
from node.rollout import permit_messages
from node.rollout.limits import Settled
from node.rollout.permit import Mail as Letter
from node.rollout.permits import Switches

Inspect = Callable[[str], Awaitable[tuple[str, Path]]]
"""Container → its full ID and the file that names its first process."""
LOOK_EVERY = 5.0
"""Seconds between looks when nothing happens: ranks and standbys drift slowly."""
AGAIN_AFTER = 1.0
"""Seconds until a disk or a folder that refused is tried again."""
MAIL_MAX = 256
"""Messages kept while a disk refuses, the newest: neighbours ask again."""
RENEWED_BY = 0.2
"""Seconds a deadline must move for the guard to be told again."""


class Mesh(Speech, Protocol):
    """What of `netmesh.mesh` is used here."""

    @property
    def view(self) -> View:
        """Return the newest picture of the site."""

    def set_roster(self, roster: Roster) -> None:
        """Say who belongs to the site."""

    def leave(self) -> None:
        """Tell everybody that we go."""


@dataclass(slots=True, kw_only=True)
class Site:
    """This device's part in its site; ``clock`` is CLOCK_BOOTTIME."""

    agent: Agent
    mesh: Mesh
    leases: Leases
    memory: Memory
    port: int
    clock: Callable[[], float]
    bell: Callable[[], None]
    """Rung when what should run here has changed."""
    told: Callable[[], None]
    """Rung when the hub should hear how the neighbours are."""
    learned: Callable[[], None]
    """Rung when people beside this device, not the hub, should see who holds what."""
    woken: asyncio.Event
    """Set when documents, containers or neighbours may want another turn."""
    expects_work: Callable[[], None] = lambda: None
    """Called while one is suspected whose work we may have to start."""
    relay_every: float = EVERY
    """Seconds between reports that only pass on signs of life."""
    is_leaving: bool = False
    outcome: Outcome = field(default_factory=Outcome)
    papers: Papers = field(init=False)
    failover: Failover = field(init=False)
    switching: Switching = field(init=False)
    _letters: deque[Letter] = field(default_factory=lambda: deque(maxlen=MAIL_MAX))
    _relay: Relay = field(init=False)
    _detours: Detours = field(init=False)
    _notice: trouble.Notice = field(init=False)
    _unsent: list[Mail] = field(default_factory=list)
    """Answers and requests that wait for the next turn."""
    _inbox: deque[tuple[str, bytes]] = field(
        default_factory=lambda: deque(maxlen=MAIL_MAX)
    )
    _roster: Roster = field(default_factory=Roster)
    _announced: Announced = field(default_factory=Announced)
    _losses: Losses = field(default_factory=Losses)
    _turn_at: float = 0.0
    _sleep: asyncio.Timeout | None = None
    _owners: dict[Slot, Owner] = field(default_factory=dict)
    _guarded: dict[Slot, tuple[Path, str, float]] = field(default_factory=dict)
    """Slot → pidfile, container, deadline the guard was told last."""

    def __post_init__(self) -> None:
        """Take up what disk and memory kept."""
        now = self.clock()
        self.papers = Papers(ledger=self.agent.ledger, port=self.port)
        saved = self._read()
        voter = Voter(
            me=self.agent.device.identity.device,
            longest=saved.longest,
            terms=dict(saved.promised),
            notes={slot: Note(*each) for slot, each in saved.notes.items()},
        )
        self.failover = Failover(
            me=voter.me,
            started_at=now,
            voter=voter,
            tenure=Tenure(owners=dict(saved.owners)),
        )
        name = self.agent.device.name
        self.switching = Switching(
            agent=self.agent,
            mesh=self.mesh,
            switches=Switches(me=voter.me, name=name, started_at=now),
        )
        self._relay = Relay(me=voter.me, every=self.relay_every)
        self._detours = Detours(every=self.relay_every)
        self._notice = trouble.Notice(self.mesh.announce, self.mesh.withdraw)
        if not self._restore_promises():
            voter.abstain(now)
        self._restore_leases()

    async def work(self) -> None:
        """Take turns until cancelled; between them, only look after leases."""
        while True:
            self.woken.clear()
            self._turn_at = self.turn()
            while not self.woken.is_set() and self.clock() < self._turn_at:
                with suppress(TimeoutError):
                    async with asyncio.timeout(None) as self._sleep:
                        self._sleep_on()
                        await self.woken.wait()
                if not self.woken.is_set() and not self.correspond():
                    break

    def _sleep_on(self) -> None:
        """Sleep until a turn is due, or a lease: an answer puts that off."""
        if self._sleep is not None and not self._sleep.expired():
            left = min(self._turn_at, self.renew_at()) - self.clock()
            now = asyncio.get_running_loop().time()
            with suppress(RuntimeError):  # nobody sleeps any more: we are ending
                self._sleep.reschedule(now + max(0.0, left))

    def renew_at(self) -> float:
        """Return when a lease is due, or a request for one."""
        found = self.failover.leasing.deadline(self.clock())
        return float("inf") if found is None else found

    def take_mail(self, mail: Iterable[tuple[str, bytes]]) -> None:
        """Take neighbours' messages; what they change is for the next turn."""
        self._inbox.extend(mail)
        if not self.correspond():
            self.woken.set()
        self._sleep_on()

    def correspond(self) -> bool:
        """Answer voters and renew leases; return whether no turn is needed for more.

        A quiet site wakes up for little else, and a turn looks at every slot.
        """
        now, leasing = self.clock(), self.failover.leasing
        self._unsent += [*self._read_mail(now), *leasing.renew(now)]
        held = leasing.held(now)
        is_same = held.keys() == self.outcome.leases.keys()
        is_same &= leasing.notes(now) == self.outcome.notes
        if self._letters or leasing.is_contested or not is_same:
            return False
        if self._unsent:
            if not self._remember():
                return False
            self._send(self._unsent)
            self._unsent.clear()
        if held == self.outcome.leases:
            return True
        self.outcome = replace(self.outcome, leases=held)
        return self._has_renewed()

    def turn(self) -> float:
        """Look, decide, write, act; return when to take the next one at the latest."""
        now = self.clock()
        self._meet()
        mail = [*self._unsent, *self._read_mail(now)]
        self._unsent.clear()
        view = self.mesh.view
        answers = self._losses.answers(self.outcome.places, self.agent.here, now)
        if news := (*self._losses.changes(view), *answers):
            self._tell(news)
            self.told()
        self._notice.tell(self.agent.facts.trouble)
        if self._relay.is_due(view, now) or self._detours.is_news(view, now):
            self.told()
        known = self.failover.tenure.copy()
        for slot in self.agent.given_up:
            self.failover.give_up(Slot(slot))
        outcome = companies.step(self.failover, self._scene(view), now)
        if not self._remember():
            # What was decided and never done must not come back, terms higher, when
            # the disk has room: somebody else has done it by then.
            self.failover.tenure = known
            return now + AGAIN_AFTER
        self.outcome = outcome
        holders = map(self.failover.tenure.holder, outcome.standby)
        if takeover_order.is_near(holders, view):
            self.expects_work()
        self.agent.given_up.clear()
        self._tell(outcome.told)
        self._losses.await_answers(outcome.told, now)
        if self.failover.tenure.owners != self._owners:
            self._owners = dict(self.failover.tenure.owners)
            self.learned()
        word = self._word()
        if word != self.agent.site:
            self._say(word)
            self.told()
        self._send([*mail, *outcome.messages])
        self._announce(view, outcome)
        letters = [*self._letters]
        self._letters.clear()
        switch_at = self._switch(letters, view)
        if not self._has_renewed():
            return now + AGAIN_AFTER
        times = (outcome.wake_at, switch_at, now + LOOK_EVERY)
        return min(each for each in times if each is not None)

    async def admit(
        self, slot: Slot, container: str, inspect: Inspect, note: str = ""
    ) -> None:
        """Let a container start; a ``strict`` one only under lease and guard.

        ``note`` says which attempt of a job that is: it has to be with a majority of
        the voters first. Raises `RuntimeFailure` when it may not start.
        """
        if not self.is_strict(slot):
            return
        self._lease_of(slot)
        self.leases.ensure(self.clock())
        identity, pidfile = await inspect(container)
        if not await soon(self.clock, lambda: self.leases.is_guarded(self.clock())):
            raise RuntimeFailure(f"cannot start {slot}: no guard is at work here")
        held = self._lease_of(slot)  # it may have ended while we waited
        self.leases.write(slot, held.kill_at, pidfile, identity)
        self._guarded[slot] = (pidfile, identity, held.kill_at)
        written_at = self.clock()
        if not await soon(self.clock, lambda: self.leases.has_seen(written_at)):
            raise RuntimeFailure(f"cannot start {slot}: the guard does not look at it")
        leasing = self.failover.leasing
        if note:
            self.write_down(slot, note)
            if not await soon(self.clock, lambda: leasing.has_written(slot, note)):
                problem = f"cannot start {slot}: too few voters wrote that down"
                raise RuntimeFailure(f"{problem}; do all run this release?")
        self._lease_of(slot)  # once more: the guard may have taken its time

    def write_down(self, slot: Slot, note: str) -> None:
        """Have the voters write down what begins, or has ended, under a lease."""
        self.failover.leasing.write(slot, note)
        self.woken.set()

    def is_strict(self, slot: Slot) -> bool:
        """Return whether a slot may only run under a lease."""
        movable = self.papers.one(slot)
        return movable is not None and movable.workload.failover == "strict"

    def _lease_of(self, slot: Slot) -> Lease:
        held = self.failover.leasing.held(self.clock()).get(slot)
        if held is None:
            raise RuntimeFailure(f"cannot start {slot}: its lease is over")
        return held

    def neighbours(self) -> tuple[Neighbour, ...]:
        """Return how this device sees the others, for its report."""
        return self._detours.note(site_view.neighbours(self.mesh.view))

    def shown(self) -> dict[str, Any]:
        """Return what people ask a device about its site, when no hub can be asked."""
        view, now = self.mesh.view, self.clock()
        names = {each.device: each.name for each in view.peers.values()}
        names[self.failover.me] = self.agent.device.name
        owners = self.failover.tenure.owners
        return {
            "leaving": self.is_leaving,
            "handed_over": self.has_handed_over,
            "peers": site_view.peers(view, now),
            "slots": site_view.slots(owners, self.outcome, names, view, now),
            "switches": dict(sorted(self.switching.waits.items())),
        }

    def leave(self) -> None:
        """Hand over what can be handed over, and say goodbye."""
        self.is_leaving = True
        self.mesh.leave()
        self.woken.set()

    def _word(self) -> SiteWord:
        """Return what the device has to know of the last turn."""
        outcome, me = self.outcome, self.failover.me
        owners = self.failover.tenure.owners.items()
        settled = Settled(
            ours={str(slot): term for slot, term in outcome.places.items()},
            versions={str(slot): each for slot, each in outcome.versions.items()},
            others=frozenset(
                slot for slot, each in owners if each.device not in {"", me}
            ),
        )
        return SiteWord(
            settled=settled,
            waits={str(slot): why for slot, why in outcome.waits.items()},
            lapsed=frozenset(outcome.lapsed),
            standby={
                str(slot): self.failover.tenure.term(slot) + 1
                for slot in outcome.standby
            },
            permits=self.agent.site.permits,
            ended={str(slot): each for slot, each in outcome.ended.items()},
            notes={str(slot): each for slot, each in outcome.notes.items()},
        )

    def _say(self, word: SiteWord) -> None:
        """Have the device decide by what the site says now."""
        self.agent.site = word
        self.agent.decide()
        self.bell()

    @property
    def has_handed_over(self) -> bool:
        """Return whether nothing that could move runs here any more."""
        if not self.is_leaving or self.outcome.places:
            return False
        known = self.failover.tenure.owners
        return not any(self._own(slot).is_running for slot in known)

    def _scene(self, view: View) -> Scene:
        agent, papers = self.agent, self.papers
        offered, standing = agent.offered(), agent.standing()
        owned = papers.lasting(self.failover.tenure.owners)
        movable = papers.movable({*papers.planned, *offered, *owned})
        own = {self.failover.me: agent.facts.trouble}
        return Scene(
            view=view,
            movable=movable,
            nodes=trouble.noted(papers.nodes, view, own),
            listed=papers.listed,
            planned=papers.planned,
            versions=papers.versions,
            has_plan=papers.has_plan,
            offered={slot: term for slot, term in offered.items() if slot in movable},
            own={slot: self._own(slot) for slot in movable},
            voters=agent.ledger.voters.get(standing.site),
            can_take=standing.is_ready
            and not standing.is_revoked
            and standing.scheduling == "active",
            is_leaving=self.is_leaving or standing.scheduling == "drained",
        )

    def _own(self, slot: Slot) -> Own:
        here, now = self.agent.here, self.clock()
        alive = [e for e in here.containers if e.slot == slot and e.is_running]
        starts = (started_at(each.pid) for each in alive)
        since = min((each for each in starts if each is not None), default=None)
        return Own(
            is_running=bool(alive) or slot in here.busy,
            is_healthy=here.serves(slot) > 0,
            running_for=max(0.0, now - since) if since is not None else 0.0,
            is_prepared=self.agent.is_prepared(slot),
            version=self.agent.version(slot),
            ended=here.ended(slot),
        )

    def _meet(self) -> None:
        """Tell the mesh who belongs here, when that changed."""
        self.papers.read()
        roster = self.papers.roster
        if roster is not self._roster and roster != self._roster:
            self.mesh.set_roster(roster)
        self._roster = roster

    def _tell(self, told: Iterable[Told]) -> None:
        for each in told:
            self.agent.tell(each.kind, each.subject, each.text, **each.parts)

    def _read_mail(self, now: float) -> list[Mail]:
        answers: list[Mail] = []
        while self._inbox:
            device, body = self._inbox.popleft()
            if (message := lease.decode(body)) is not None:
                answers += self.failover.receive(device, message, now)
            elif (letter := permit_messages.decode_message(body)) is not None:
                self._letters.append((device, letter))
        return answers

    def _send(self, mail: Iterable[Mail]) -> None:
        for device, message in mail:
            self.mesh.tell(device, lease.encode(message))

    def _announce(self, view: View, outcome: Outcome) -> None:
        """Say what we hold when it changes, and anew to whoever came back."""
        for slot, body in self._announced.news(view, outcome.claims).items():
            if body == WITHDRAWN:
                self.mesh.withdraw(slot)
            else:
                self.mesh.announce(slot, body)

    def _switch(self, letters: list[Letter], view: View) -> float | None:
        """Ask the neighbours for what we want to stop; return when to come back."""
        owners = {s: each.device for s, each in self.failover.tenure.owners.items()}
        seen = Seen(view=view, papers=self.papers, owners=owners)
        turned = self.switching.turn(seen, letters, self.clock())
        word = replace(self.agent.site, permits=turned.permits)
        if turned.permits - self.agent.site.permits:
            self._say(word)
        else:
            self.agent.site = word
        if turned.is_news:
            self.told()
        return turned.wake_at

    def _has_renewed(self) -> bool:
        """Return whether the guard knows of the leases that are held now."""
        try:
            self._renew(self.outcome)
        except StoreError as error:
            # What the guard was told before still holds: it ends the copy in time.
            self.agent.tell("failed", "leases", str(error))
            return False
        return True

    def _renew(self, outcome: Outcome) -> None:
        """Tell the guard of renewed leases; what is gone is guarded no more."""
        for slot, (pidfile, container, deadline) in sorted(self._guarded.items()):
            held = outcome.leases.get(slot)
            if held is None:
                if self._own(slot).is_running:
                    # The machine may have slept past its end, and the guard sleeps on.
                    self.leases.has_seen(self.clock())
                elif slot not in outcome.places:
                    self.leases.remove(slot)
                    del self._guarded[slot]
                continue
            if held.kill_at >= deadline + RENEWED_BY:
                self.leases.write(slot, held.kill_at, pidfile, container)
                self._guarded[slot] = (pidfile, container, held.kill_at)
        if self._guarded:
            self.leases.ensure(self.clock())

    def _read(self) -> Saved:
        try:
            return self.memory.read()
        except (StoreError, WireError) as error:
            # Terms come back with the plan and the neighbours' claims.
            self.agent.tell("damaged", MEMORY, str(error))
            return Saved()

    def _remember(self) -> bool:
        """Write what was learned and promised; return whether it is safe.

        If not, nothing may be done or said that counts on it.
        """
        try:
            self.memory.write(self.failover.saved)
            self.memory.keep(dict(self.failover.voter.promises))
        except StoreError as error:
            self.agent.tell("failed", "store", str(error))
            return False
        return True

    def _restore_promises(self) -> bool:
        """Return whether this is the same boot, with all promises known."""
        kept = self.memory.promises()
        if kept is None:
            return False
        self.failover.voter.promises.update(kept)
        return True

    def _restore_leases(self) -> None:
        """Take up leases whose containers run on, as the guard was told of them."""
        found: list[Lease] = []
        lengths: dict[Slot, float] = {}
        for slot, each in self.leases.read_all().items():
            movable = self.papers.one(slot)
            owner = self.failover.tenure.owners.get(slot)
            if movable is None or owner is None or owner.device != self.failover.me:
                continue
            until = each.deadline + lease.MARGIN
            found.append(Lease(slot=slot, term=owner.term, until=until))
            lengths[slot] = movable.workload.lease
            self._guarded[slot] = (each.pidfile, each.container, each.deadline)
        self.failover.leasing.restore(found, lengths)
