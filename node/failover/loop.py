"""The failover I/O loop: feeds the state machine, saves its state and acts on it.

Each iteration reads the mesh and the local containers, decides, writes, and only then
acts. Slot ownership is on disk before a container starts or a lease grant is sent.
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
"""Container → its full ID and its PID file."""
LOOK_EVERY = 5.0
"""Seconds between iterations when nothing happens; ranks and standbys change slowly."""
AGAIN_AFTER = 1.0
"""Seconds before a failed write is retried."""
MAIL_MAX = 256
"""Latest messages kept while the disk is failing; neighbours resend the rest."""
RENEWED_BY = 0.2
"""Seconds by which a lease deadline must move before the guard's file is rewritten."""


class Mesh(Speech, Protocol):
    """The part of `netmesh.mesh` that the failover loop uses."""

    @property
    def view(self) -> View:
        """Return the latest membership view of the site."""

    def set_roster(self, roster: Roster) -> None:
        """Set the devices that belong to the site."""

    def leave(self) -> None:
        """Announce to all peers that this device is leaving."""


@dataclass(slots=True, kw_only=True)
class Site:
    """Runs failover for this device; ``clock`` is CLOCK_BOOTTIME."""

    agent: Agent
    mesh: Mesh
    leases: Leases
    memory: Memory
    port: int
    clock: Callable[[], float]
    bell: Callable[[], None]
    """Called when the replicas that should run here have changed."""
    told: Callable[[], None]
    """Called when the hub should get a new report about the neighbours."""
    learned: Callable[[], None]
    """Called when slot owners changed, to refresh the local status only."""
    woken: asyncio.Event
    """Set when documents, containers or neighbours may need another iteration."""
    expects_work: Callable[[], None] = lambda: None
    """Called while a peer whose replicas this device may take over is suspected."""
    relay_every: float = EVERY
    """Seconds between reports that only forward neighbours' heartbeats."""
    is_leaving: bool = False
    outcome: Outcome = field(default_factory=Outcome)
    papers: Papers = field(init=False)
    failover: Failover = field(init=False)
    switching: Switching = field(init=False)
    _permit_inbox: deque[Letter] = field(default_factory=lambda: deque(maxlen=MAIL_MAX))
    _forwarder: Relay = field(init=False)
    _detours: Detours = field(init=False)
    _fault_announcer: trouble.Notice = field(init=False)
    _unsent: list[Mail] = field(default_factory=list)
    """Lease replies and requests that wait for the next iteration."""
    _inbox: deque[tuple[str, bytes]] = field(
        default_factory=lambda: deque(maxlen=MAIL_MAX)
    )
    _roster: Roster = field(default_factory=Roster)
    _announcer: Announced = field(default_factory=Announced)
    _peer_events: Losses = field(default_factory=Losses)
    _step_at: float = 0.0
    _sleep: asyncio.Timeout | None = None
    _owners: dict[Slot, Owner] = field(default_factory=dict)
    _guarded: dict[Slot, tuple[Path, str, float]] = field(default_factory=dict)
    """Slot → the PID file, container and deadline last written for the guard."""

    def __post_init__(self) -> None:
        """Restore the saved owners, promises and leases."""
        now = self.clock()
        self.papers = Papers(ledger=self.agent.ledger, port=self.port)
        saved = self._load_state()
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
        self._forwarder = Relay(me=voter.me, every=self.relay_every)
        self._detours = Detours(every=self.relay_every)
        self._fault_announcer = trouble.Notice(self.mesh.announce, self.mesh.withdraw)
        if not self._restore_promises():
            voter.abstain(now)
        self._restore_leases()

    async def work(self) -> None:
        """Run until cancelled; between full iterations, only maintain the leases."""
        while True:
            self.woken.clear()
            self._step_at = self.turn()
            while not self.woken.is_set() and self.clock() < self._step_at:
                with suppress(TimeoutError):
                    async with asyncio.timeout(None) as self._sleep:
                        self._reschedule_sleep()
                        await self.woken.wait()
                if not self.woken.is_set() and not self.correspond():
                    break

    def _reschedule_sleep(self) -> None:
        """Sleep until the next iteration or lease deadline, which replies postpone."""
        if self._sleep is not None and not self._sleep.expired():
            remaining = min(self._step_at, self.renew_at()) - self.clock()
            now = asyncio.get_running_loop().time()
            with suppress(RuntimeError):  # no longer sleeping: shutting down
                self._sleep.reschedule(now + max(0.0, remaining))

    def renew_at(self) -> float:
        """Return when a lease or a lease request next needs attention."""
        deadline = self.failover.leasing.deadline(self.clock())
        return float("inf") if deadline is None else deadline

    def take_mail(self, messages: Iterable[tuple[str, bytes]]) -> None:
        """Handle neighbours' messages; the next iteration acts on any changes."""
        self._inbox.extend(messages)
        if not self.correspond():
            self.woken.set()
        self._reschedule_sleep()

    def correspond(self) -> bool:
        """Answer lease requests and renew; return False if a full step is needed.

        A quiet site wakes for little else, and a full step examines every slot.
        """
        now, leasing = self.clock(), self.failover.leasing
        self._unsent += [*self._process_inbox(now), *leasing.renew(now)]
        held = leasing.held(now)
        is_same = held.keys() == self.outcome.leases.keys()
        is_same &= leasing.notes(now) == self.outcome.notes
        if self._permit_inbox or leasing.is_contested or not is_same:
            return False
        if self._unsent:
            if not self._save_state():
                return False
            self._send(self._unsent)
            self._unsent.clear()
        if held == self.outcome.leases:
            return True
        self.outcome = replace(self.outcome, leases=held)
        return self._update_guard()

    def turn(self) -> float:
        """Read, decide, write and act; return when the next iteration is due."""
        now = self.clock()
        self._update_roster()
        outgoing = [*self._unsent, *self._process_inbox(now)]
        self._unsent.clear()
        view = self.mesh.view
        recovered = self._peer_events.answers(self.outcome.places, self.agent.here, now)
        if events := (*self._peer_events.changes(view), *recovered):
            self._emit(events)
            self.told()
        self._fault_announcer.tell(self.agent.facts.trouble)
        if self._forwarder.is_due(view, now) or self._detours.is_news(view, now):
            self.told()
        before = self.failover.tenure.copy()
        for slot in self.agent.given_up:
            self.failover.give_up(Slot(slot))
        outcome = companies.step(self.failover, self._build_input(view), now)
        if not self._save_state():
            # Discard the decision: by the time the disk has space, another device will
            # have acted, and it must not return with a higher term.
            self.failover.tenure = before
            return now + AGAIN_AFTER
        self.outcome = outcome
        holders = map(self.failover.tenure.holder, outcome.standby)
        if takeover_order.is_near(holders, view):
            self.expects_work()
        self.agent.given_up.clear()
        self._emit(outcome.told)
        self._peer_events.await_answers(outcome.told, now)
        if self.failover.tenure.owners != self._owners:
            self._owners = dict(self.failover.tenure.owners)
            self.learned()
        decision = self._site_decision()
        if decision != self.agent.site:
            self._apply_to_agent(decision)
            self.told()
        self._send([*outgoing, *outcome.messages])
        self._announce(view, outcome)
        permit_messages_in = [*self._permit_inbox]
        self._permit_inbox.clear()
        permits_at = self._step_permits(permit_messages_in, view)
        if not self._update_guard():
            return now + AGAIN_AFTER
        times = (outcome.wake_at, permits_at, now + LOOK_EVERY)
        return min(each for each in times if each is not None)

    async def admit(
        self, slot: Slot, container: str, inspect: Inspect, note: str = ""
    ) -> None:
        """Admit a container start; a ``strict`` one needs the lease and the guard.

        ``note`` identifies a job's attempt, which a quorum of voters must record first.
        Raises `RuntimeFailure` if the container may not start.
        """
        if not self.is_strict(slot):
            return
        self._lease_of(slot)
        self.leases.ensure(self.clock())
        identity, pidfile = await inspect(container)
        if not await soon(self.clock, lambda: self.leases.is_guarded(self.clock())):
            raise RuntimeFailure(f"cannot start {slot}: the lease guard is not running")
        held = self._lease_of(slot)  # it may have expired meanwhile
        self.leases.write(slot, held.kill_at, pidfile, identity)
        self._guarded[slot] = (pidfile, identity, held.kill_at)
        written_at = self.clock()
        if not await soon(self.clock, lambda: self.leases.has_seen(written_at)):
            raise RuntimeFailure(
                f"cannot start {slot}: the guard has not seen its lease"
            )
        leasing = self.failover.leasing
        if note:
            self.write_down(slot, note)
            if not await soon(self.clock, lambda: leasing.has_written(slot, note)):
                problem = f"cannot start {slot}: too few voters recorded the attempt"
                raise RuntimeFailure(f"{problem}; do all of them run this release?")
        self._lease_of(slot)  # again: the guard may have been slow

    def write_down(self, slot: Slot, note: str) -> None:
        """Ask the voters to record that a job started or ended under a lease."""
        self.failover.leasing.write(slot, note)
        self.woken.set()

    def is_strict(self, slot: Slot) -> bool:
        """Return whether a slot may only run under a lease."""
        movable = self.papers.one(slot)
        return movable is not None and movable.workload.failover == "strict"

    def _lease_of(self, slot: Slot) -> Lease:
        held = self.failover.leasing.held(self.clock()).get(slot)
        if held is None:
            raise RuntimeFailure(f"cannot start {slot}: its lease has expired")
        return held

    def neighbours(self) -> tuple[Neighbour, ...]:
        """Return the state of the neighbours, for this device's report."""
        return self._detours.note(site_view.neighbours(self.mesh.view))

    def shown(self) -> dict[str, Any]:
        """Return the site's peers and slots for ``edge-node status``."""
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
        """Start handing over movable replicas, and announce the departure."""
        self.is_leaving = True
        self.mesh.leave()
        self.woken.set()

    def _site_decision(self) -> SiteWord:
        """Return the last iteration's result in the form that the agent needs."""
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

    def _apply_to_agent(self, decision: SiteWord) -> None:
        """Pass the site's decision to the agent, and trigger reconciliation."""
        self.agent.site = decision
        self.agent.decide()
        self.bell()

    @property
    def has_handed_over(self) -> bool:
        """Return whether no movable replica runs here any more."""
        if not self.is_leaving or self.outcome.places:
            return False
        owners = self.failover.tenure.owners
        return not any(self._local_replica(slot).is_running for slot in owners)

    def _build_input(self, view: View) -> Scene:
        agent, config = self.agent, self.papers
        offered, status = agent.offered(), agent.standing()
        owned = config.lasting(self.failover.tenure.owners)
        movable = config.movable({*config.planned, *offered, *owned})
        own_fault = {self.failover.me: agent.facts.trouble}
        return Scene(
            view=view,
            movable=movable,
            nodes=trouble.noted(config.nodes, view, own_fault),
            listed=config.listed,
            planned=config.planned,
            versions=config.versions,
            has_plan=config.has_plan,
            offered={slot: term for slot, term in offered.items() if slot in movable},
            own={slot: self._local_replica(slot) for slot in movable},
            voters=agent.ledger.voters.get(status.site),
            can_take=status.is_ready
            and not status.is_revoked
            and status.scheduling == "active",
            is_leaving=self.is_leaving or status.scheduling == "drained",
        )

    def _local_replica(self, slot: Slot) -> Own:
        local, now = self.agent.here, self.clock()
        running = [e for e in local.containers if e.slot == slot and e.is_running]
        starts = (started_at(each.pid) for each in running)
        since = min((each for each in starts if each is not None), default=None)
        return Own(
            is_running=bool(running) or slot in local.busy,
            is_healthy=local.serves(slot) > 0,
            running_for=max(0.0, now - since) if since is not None else 0.0,
            is_prepared=self.agent.is_prepared(slot),
            version=self.agent.version(slot),
            ended=local.ended(slot),
        )

    def _update_roster(self) -> None:
        """Give the mesh the site's roster if it has changed."""
        self.papers.read()
        roster = self.papers.roster
        if roster is not self._roster and roster != self._roster:
            self.mesh.set_roster(roster)
        self._roster = roster

    def _emit(self, events: Iterable[Told]) -> None:
        for event in events:
            self.agent.tell(event.kind, event.subject, event.text, **event.parts)

    def _process_inbox(self, now: float) -> list[Mail]:
        replies: list[Mail] = []
        while self._inbox:
            device, body = self._inbox.popleft()
            if (message := lease.decode(body)) is not None:
                replies += self.failover.receive(device, message, now)
            elif (permit_message := permit_messages.decode_message(body)) is not None:
                self._permit_inbox.append((device, permit_message))
        return replies

    def _send(self, messages: Iterable[Mail]) -> None:
        for device, message in messages:
            self.mesh.tell(device, lease.encode(message))

    def _announce(self, view: View, outcome: Outcome) -> None:
        """Gossip this device's claims when they change or a peer comes back."""
        for slot, body in self._announcer.news(view, outcome.claims).items():
            if body == WITHDRAWN:
                self.mesh.withdraw(slot)
            else:
                self.mesh.announce(slot, body)

    def _step_permits(self, messages: list[Letter], view: View) -> float | None:
        """Request update permits from the neighbours; return when to step again."""
        owners = {s: each.device for s, each in self.failover.tenure.owners.items()}
        inputs = Seen(view=view, papers=self.papers, owners=owners)
        result = self.switching.turn(inputs, messages, self.clock())
        decision = replace(self.agent.site, permits=result.permits)
        if result.permits - self.agent.site.permits:
            self._apply_to_agent(decision)
        else:
            self.agent.site = decision
        if result.is_news:
            self.told()
        return result.wake_at

    def _update_guard(self) -> bool:
        """Write the current leases for the guard; return whether that succeeded."""
        try:
            self._write_guard_files(self.outcome)
        except StoreError as error:
            # The guard's earlier deadline still applies, so it kills the replica in
            # time.
            self.agent.tell("failed", "leases", str(error))
            return False
        return True

    def _write_guard_files(self, outcome: Outcome) -> None:
        """Update the guard's files for renewed leases, and remove finished ones."""
        for slot, (pidfile, container, deadline) in sorted(self._guarded.items()):
            held = outcome.leases.get(slot)
            if held is None:
                if self._local_replica(slot).is_running:
                    # After a suspend the lease may have expired while the guard still
                    # sleeps.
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

    def _load_state(self) -> Saved:
        try:
            return self.memory.read()
        except (StoreError, WireError) as error:
            # The site plan and the neighbours' claims will restore the terms.
            self.agent.tell("damaged", MEMORY, str(error))
            return Saved()

    def _save_state(self) -> bool:
        """Save the owners and promises; return whether that succeeded.

        If it failed, nothing that depends on them may be done or sent.
        """
        try:
            self.memory.write(self.failover.saved)
            self.memory.keep(dict(self.failover.voter.promises))
        except StoreError as error:
            self.agent.tell("failed", "store", str(error))
            return False
        return True

    def _restore_promises(self) -> bool:
        """Restore this boot's promises; return False if they are unknown."""
        promises = self.memory.promises()
        if promises is None:
            return False
        self.failover.voter.promises.update(promises)
        return True

    def _restore_leases(self) -> None:
        """Restore the leases of running containers from the guard's files."""
        restored: list[Lease] = []
        lengths: dict[Slot, float] = {}
        for slot, guarded in self.leases.read_all().items():
            movable = self.papers.one(slot)
            owner = self.failover.tenure.owners.get(slot)
            if movable is None or owner is None or owner.device != self.failover.me:
                continue
            until = guarded.deadline + lease.MARGIN
            restored.append(Lease(slot=slot, term=owner.term, until=until))
            lengths[slot] = movable.workload.lease
            self._guarded[slot] = (guarded.pidfile, guarded.container, guarded.deadline)
        self.failover.leasing.restore(restored, lengths)
