"""The failover state machine: every device of a site computes the same slot owners.

It does no I/O. `step` takes a `FailoverInput` and returns a `FailoverOutcome`. The
caller must write `saved` to disk before acting on the outcome. `receive` handles lease
messages.

A step processes the hub's documents, the neighbours' claims, orphaned slots and leases,
in that order.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from edge.names import Slot
from edge.placement import Load
from netmesh.view import NEVER, Peer
from node.failover import claims, conflicts, takeover_order
from node.failover.claims import Claim, ClaimState
from node.failover.conflicts import Claims, Contest, is_drained, name_of
from node.failover.owners import Owner, Saved, Tenure
from node.failover.scene import Outcome, Own, Scene, Told
from node.failover.takeover_order import Ranking
from node.failover.telling import losses
from node.lease.lease import LeaseMessage, Voter
from node.lease.leases import Leasing, Mail, Want

HEAR_FOR = 3.0
"""Seconds after start-up for which an ``available`` replica waits for the neighbours'
claims, since one of them may be running it by now."""
HEARD_FOR = 0.4
"""Seconds that a neighbour must be reachable before a missing claim means anything.

Gossip follows the first contact within a round trip or two.
"""
UNKNOWN_FOR = 10.0
"""Seconds, from start-up or its first listing in the plan, until a peer that was never
seen counts as down. A whole site boots within that after a power cut."""
SILENT_FOR = 15.0
"""Seconds that a live owner may leave its slot unclaimed before it is taken over.

That happens if two devices yielded to each other, or an assignment never arrived.
"""
BACK_FOR = 3.0
"""Seconds for which another device must claim this device's ``strict`` slot.

When a peer returns, its old claims are still around for a moment.
"""
PATIENCE = 0.7
"""Seconds of back-off per voter rank after a failed lease round."""


@dataclass(slots=True, kw_only=True)
class Failover:
    """One device's failover state; ``started_at`` is when its daemon started."""

    me: str
    started_at: float
    voter: Voter
    tenure: Tenure = field(default_factory=Tenure)
    leasing: Leasing = field(init=False)
    _orphans: dict[Slot, float] = field(default_factory=dict)
    """When each slot was first seen without an owner."""
    _unschedulable: dict[Slot, str] = field(default_factory=dict)
    _reclaimed_since: dict[Slot, float] = field(default_factory=dict)
    """Since when another device has claimed a ``strict`` slot that this one took."""
    _unclaimed_since: dict[Slot, float] = field(default_factory=dict)
    """Since when each slot's owner has been alive without claiming it."""
    _standby_cache: tuple[object, tuple[Slot, ...]] = (None, ())
    """The input of the last standby computation, and its result."""
    _is_isolated: bool = False
    _is_synced: bool = False

    def __post_init__(self) -> None:
        self.leasing = Leasing(me=self.me, voter=self.voter)

    @property
    def saved(self) -> Saved:
        """Return the state that must survive a power cut."""
        return Saved(
            owners={**self.tenure.owners},
            promised=dict(self.voter.terms),
            notes={
                slot: (each.term, each.serial, each.text)
                for slot, each in self.voter.notes.items()
            },
            longest=self.voter.longest,
        )

    def receive(self, device: str, message: LeaseMessage, now: float) -> list[Mail]:
        """Handle a lease message; write `saved` before sending the reply."""
        return self.leasing.receive(device, message, now)

    def give_up(self, slot: Slot) -> None:
        """Release a slot that an operator's order took from this device."""
        owner = self.tenure.owners.get(slot)
        if owner is not None and owner.device == self.me:
            self.tenure.owners[slot] = Owner(device="", term=owner.term)

    def step(self, inputs: Scene, now: float) -> Outcome:
        """Decide this device's slots and claims; ``now`` uses the view's clock."""
        events: list[Told] = []
        self._apply_hub_documents(inputs, now)
        claimed = conflicts.collect(inputs)
        conflicts.hear_versions(self.tenure, claimed)
        events += self._apply_claims(inputs, claimed, now)
        rankings = self._rankings(inputs, claimed, now)
        events += self._take_over(inputs, rankings, now)
        mail, waits = self._step_leases(inputs, now)
        waits = self._startup_waits(inputs, now) | waits
        leases = self.leasing.held(now)
        places, standby = self._places(inputs), self._standby(inputs)
        return Outcome(
            places=places,
            versions=self.tenure.had((*places, *standby), inputs.versions),
            ended={s: self.tenure.ended[s] for s in places if s in self.tenure.ended},
            waits=waits,
            lapsed=self._lapsed(inputs, now),
            standby=standby,
            homeless=dict(self._unschedulable),
            claims=self._claims(inputs, waits),
            messages=tuple(mail),
            leases=leases,
            notes=self.leasing.notes(now),
            told=tuple(events),
            wake_at=self._wake_at(inputs, now),
        )

    def _apply_hub_documents(self, inputs: Scene, now: float) -> None:
        """Apply the voters, assignments and site plan from operators and the hub."""
        strict = [
            each.workload.lease
            for each in inputs.movable.values()
            if each.workload.failover == "strict"
        ]
        self.voter.longest = max([self.voter.longest, *strict])
        self.leasing.take_up(inputs.voters, now)
        self.voter.planned = frozenset(inputs.planned) if inputs.has_plan else None
        slots = {*inputs.movable, *inputs.offered}
        self.tenure.keep_only(slots)
        for slot, term in sorted(inputs.offered.items()):
            if self.tenure.learn(slot, self.me, term):
                self.tenure.since[slot] = now
        for slot, (device, term) in sorted(inputs.planned.items()):
            # A plan alone cannot take a local slot away; that needs a claim or a cause.
            is_ours = self.tenure.holder(slot) == self.me
            if slot in inputs.movable and not (is_ours and slot in inputs.offered):
                if is_ours and device != self.me and self._is_running(inputs, slot):
                    continue
                if self.tenure.learn(slot, device, term) and device == self.me:
                    self.tenure.since[slot] = now
        for slot, owner in self.tenure.owners.items():
            if owner.device == self.me:
                # Owned since before this start, so any peer may have taken it
                # meanwhile.
                self.tenure.since.setdefault(slot, NEVER)

    def _apply_claims(self, inputs: Scene, claimed: Claims, now: float) -> list[Told]:
        """Apply the neighbours' claims and the voters' denials of ``strict`` slots."""
        events: list[Told] = []
        for slot, owner in sorted(self.tenure.owners.items()):
            denial = self.leasing.denial(slot) if owner.device == self.me else None
            if not denial or self.leasing.held(now).get(slot):
                continue  # a quorum backs this device, whatever one voter says
            device, term = denial
            if not self.tenure.is_near(slot, term):
                continue
            # Two devices that took it in the same term must not both yield.
            is_higher = (term, device) > (owner.term, self.me) and device != self.me
            is_successor = is_higher and self._has_claim(inputs, slot, device)
            if is_successor or self._is_reclaimed(inputs, slot, device, now):
                self.tenure.learn(slot, device, max(term, owner.term + 1))
                text = f"{self._name(inputs, device)} holds the lease"
                events.append(Told(kind="yielded", subject=slot, text=text))
            elif term > owner.term or (term == owner.term and device != self.me):
                # Voters remember a former owner, and grant only a higher term.
                self.tenure.raise_term(slot, term + 1)
        return (
            events
            + Contest(
                me=self.me,
                tenure=self.tenure,
                scene=inputs,
                claimed=claimed,
                now=now,
                leased=frozenset(self.leasing.held(now)),
            ).settle()
        )

    def _is_reclaimed(self, inputs: Scene, slot: Slot, device: str, now: float) -> bool:
        """Return whether another device has kept claiming a ``strict`` slot.

        It was unreachable for less than its lease, is not drained, and the hub did not
        assign the slot to this device.
        """
        if not self._claims_ownership(inputs, slot, device):
            self._reclaimed_since.pop(slot, None)
            return False
        since = self._reclaimed_since.setdefault(slot, now)
        return now - since >= BACK_FOR

    @staticmethod
    def _claim_of(inputs: Scene, slot: Slot, device: str) -> Claim | None:
        """Return a live device's claim to a slot, if any."""
        peer = inputs.view.peers.get(device)
        if peer is None or peer.state != "alive":
            return None
        body = inputs.view.rumours.get(device, {}).get(slot, b"")
        return claims.decode(device, slot, body)

    def _has_claim(self, inputs: Scene, slot: Slot, device: str) -> bool:
        return self._claim_of(inputs, slot, device) is not None

    def _claims_ownership(self, inputs: Scene, slot: Slot, device: str) -> bool:
        if is_drained(inputs, device):
            return False
        claim = self._claim_of(inputs, slot, device)
        is_assigned_here = inputs.offered.get(slot, 0) >= self.tenure.term(slot)
        return claim is not None and claim.is_holding and not is_assigned_here

    def _rankings(
        self, inputs: Scene, claimed: Claims, now: float
    ) -> dict[Slot, Ranking]:
        """Return the takeover order for each slot that has no owner.

        Slots are ranked one after another, so that two of them do not end up on the
        same port of one device.
        """
        holders = {slot: each.device for slot, each in self.tenure.owners.items()}
        orphans = [
            slot
            for slot in sorted(inputs.movable)
            if self._is_orphan(inputs, slot, now)
            # A device cut off from the owner may have continued in a lower term.
            and not conflicts.is_held(inputs, claimed, slot, holders[slot])
        ]
        if not orphans:
            return {}
        loads = takeover_order.loads(
            {slot: each for slot, each in holders.items() if slot not in orphans},
            inputs.movable,
        )
        candidates = self._candidates(inputs)
        rankings: dict[Slot, Ranking] = {}
        # Jobs that follow a service come after it.
        for slot in sorted(
            orphans, key=lambda each: bool(inputs.movable[each].follows)
        ):
            movable = inputs.movable[slot]
            ranking = takeover_order.rank(
                movable, candidates, inputs.nodes, loads, holders
            )
            rankings[slot] = ranking
            if ranking.order:
                first = ranking.order[0]
                holders[slot] = first
                takeover_order.carry(loads.setdefault(first, Load()), movable)
        return rankings

    def _take_over(
        self, inputs: Scene, rankings: Mapping[Slot, Ranking], now: float
    ) -> list[Told]:
        """Take over the orphaned slots for which it is this device's turn."""
        self._orphans = {slot: self._orphans.get(slot, now) for slot in rankings}
        brake = takeover_order.brake(inputs.view)
        events = self._isolation_events(inputs, brake, bool(rankings))
        self._unschedulable = {}
        for slot, ranking in sorted(rankings.items()):
            if not ranking.order:
                self._unschedulable[slot] = _unschedulable_reason(ranking)
                events += self._unschedulable_events(inputs, slot, now)
            elif brake != "held" and now >= self._turn_at(slot, ranking, brake):
                events.append(self._take(inputs, slot, now))
        return events

    def _turn_at(
        self, slot: Slot, ranking: Ranking, brake: takeover_order.Brake
    ) -> float:
        """Return when this device may take a slot; infinite if it is not eligible."""
        if self.me not in ranking.order:
            return float("inf")
        delay = takeover_order.HALF_HOLD if brake == "half" else 0.0
        rank = ranking.order.index(self.me)
        return self._orphans[slot] + delay + rank * takeover_order.STEP

    def _take(self, inputs: Scene, slot: Slot, now: float) -> Told:
        before = self.tenure.holder(slot)
        term = self.tenure.take(slot, self.me, now)
        self._orphans.pop(slot, None)
        return losses.taken(inputs, slot, before, term, now)

    def _step_leases(
        self, inputs: Scene, now: float
    ) -> tuple[list[Mail], dict[Slot, str]]:
        """Acquire and renew the leases of this device's ``strict`` slots."""
        wanted: dict[Slot, Want] = {}
        for slot in self._owned_slots(inputs):
            workload = inputs.movable[slot].workload
            if workload.failover != "strict" or self._is_handed_over(inputs, slot):
                continue
            backoff = PATIENCE * self._rank_among_voters()
            term = self.tenure.term(slot)
            wanted[slot] = Want(term=term, lease=workload.lease, patience=backoff)
        running = frozenset(
            slot for slot in inputs.own if self._is_running(inputs, slot)
        )
        mail = self.leasing.step(wanted, running, now)
        held = self.leasing.held(now)
        strict = [
            slot
            for slot in self._owned_slots(inputs)
            if inputs.movable[slot].workload.failover == "strict"
        ]
        waits = {
            slot: self.leasing.problem(slot, now) for slot in strict if slot not in held
        }
        return mail, waits

    def _is_handed_over(self, inputs: Scene, slot: Slot) -> bool:
        """Return whether this leaving device may release a ``strict`` slot now."""
        if not inputs.is_leaving:
            return False
        for device, entries in inputs.view.rumours.items():
            peer = inputs.view.peers.get(device)
            body = entries.get(slot, b"")
            claim = claims.decode(device, slot, body)
            is_successor = claim is not None and claim.term > self.tenure.term(slot)
            if peer is not None and peer.state == "alive" and is_successor:
                return True
        return False

    def _rank_among_voters(self) -> int:
        order = sorted(self.voter.voters)
        return order.index(self.me) if self.me in order else len(order)

    def _lapsed(self, inputs: Scene, now: float) -> frozenset[Slot]:
        held = self.leasing.held(now)
        return frozenset(
            slot
            for slot in self._owned_slots(inputs)
            if inputs.movable[slot].workload.failover == "strict"
            and (slot not in held or self._is_handed_over(inputs, slot))
            and self._is_running(inputs, slot)
        )

    def _startup_waits(self, inputs: Scene, now: float) -> dict[Slot, str]:
        """Return the slots that must wait for the neighbours' claims after start-up."""
        self._is_synced = self._is_synced or self._has_synced(inputs, now)
        if self._is_synced:
            return {}
        return {
            slot: "checking with the neighbours first"
            for slot in self._owned_slots(inputs)
            if not self._is_running(inputs, slot)
        }

    def _has_synced(self, inputs: Scene, now: float) -> bool:
        if now >= self.started_at + HEAR_FOR:
            return True
        if inputs.nodes.keys() - inputs.view.peers.keys() - {self.me}:
            return False  # the mesh thread has not received the roster yet
        return all(
            each.state in {"alive", "leaving"} and now - each.since >= HEARD_FOR
            for each in inputs.view.peers.values()
        )

    def _is_orphan(self, inputs: Scene, slot: Slot, now: float) -> bool:
        owner = self.tenure.owners.get(slot)
        if owner is None or owner.device in {"", self.me}:
            return False
        if inputs.has_plan and slot not in inputs.planned:
            return False  # not a slot of this site, so the hub assigns it
        peer = inputs.view.peers.get(owner.device)
        if peer is None:
            # It was revoked or left the site, unless the mesh has not added it yet or
            # its documents are still arriving (a restored disk lacks them).
            return (
                owner.device not in inputs.nodes and owner.device not in inputs.listed
            )
        if peer.state == "unknown":
            return now >= self._unknown_deadline(peer)
        if self._is_unclaimed(inputs, slot, owner.device, now):
            return True
        is_gone = peer.state in {"dead", "leaving"}
        return is_gone or conflicts.is_drained(inputs, owner.device)

    def _is_unclaimed(self, inputs: Scene, slot: Slot, device: str, now: float) -> bool:
        """Return whether a live owner has left its slot unclaimed for too long."""
        is_alive = inputs.view.peers[device].state == "alive"
        if not is_alive or self._has_claim(inputs, slot, device):
            self._unclaimed_since.pop(slot, None)
            return False
        return now - self._unclaimed_since.setdefault(slot, now) >= SILENT_FOR

    def _unknown_deadline(self, peer: Peer) -> float:
        """Return when a device that was never seen counts as down."""
        return max(self.started_at, peer.since) + UNKNOWN_FOR

    def _candidates(self, inputs: Scene) -> frozenset[str]:
        alive = {
            each.device for each in inputs.view.peers.values() if each.state == "alive"
        }
        return frozenset(
            alive | ({self.me} if inputs.can_take and not inputs.is_leaving else set())
        )

    def _owned_slots(self, inputs: Scene) -> list[Slot]:
        return [
            slot
            for slot, owner in sorted(self.tenure.owners.items())
            if owner.device == self.me and slot in inputs.movable
        ]

    def _places(self, inputs: Scene) -> dict[Slot, int]:
        return {slot: self.tenure.term(slot) for slot in self._owned_slots(inputs)}

    def _standby(self, inputs: Scene) -> tuple[Slot, ...]:
        """Return the slots for which this device is a standby, and pulls images."""
        if not inputs.can_take:
            return ()
        holders = {slot: each.device for slot, each in self.tenure.owners.items()}
        alive = self._candidates(inputs)
        key = (holders, alive, inputs.movable, inputs.nodes)
        if key != self._standby_cache[0]:
            self._standby_cache = (key, self._standby_slots(inputs, holders, alive))
        return self._standby_cache[1]

    def _standby_slots(
        self, inputs: Scene, holders: Mapping[Slot, str], alive: frozenset[str]
    ) -> tuple[Slot, ...]:
        loads = takeover_order.loads(holders, inputs.movable)
        slots: list[Slot] = []
        for slot, device in sorted(holders.items()):
            if device == self.me or slot not in inputs.movable:
                continue
            ranking = takeover_order.rank(
                inputs.movable[slot], alive - {device}, inputs.nodes, loads, holders
            )
            if self.me in ranking.order[: takeover_order.STANDBYS]:
                slots.append(slot)
        return tuple(slots)

    def _claims(self, inputs: Scene, waits: Mapping[Slot, str]) -> dict[Slot, Claim]:
        own_claims: dict[Slot, Claim] = {}
        for slot in self._owned_slots(inputs):
            if inputs.is_stuck(self.me, slot):
                continue  # unclaimed, so the neighbours take it over
            local = inputs.own.get(slot, Own())
            state: ClaimState = "running" if local.is_running else "starting"
            if not local.is_running and slot in waits:
                if inputs.movable[slot].workload.failover != "strict":
                    continue  # ownership is not confirmed yet
                if not local.is_prepared:
                    continue
                state = "prepared"
            own_claims[slot] = Claim(
                slot=slot,
                device=self.me,
                term=self.tenure.term(slot),
                version=local.version or inputs.movable[slot].version,
                state=state,
                is_healthy=local.is_healthy,
                running_for=local.running_for,
                ended=local.ended,
            )
        return own_claims

    def _wake_at(self, inputs: Scene, now: float) -> float | None:
        unknown = (p for p in inputs.view.peers.values() if p.state == "unknown")
        deadlines = (self._unknown_deadline(each) for each in unknown)
        times = [at for at in deadlines if at > now]
        if not self._is_synced:
            times.append(now + HEARD_FOR / 2)
        if self._orphans:
            times.append(now + takeover_order.STEP / 4)
        return min(times, default=None)

    def _isolation_events(
        self, inputs: Scene, brake: takeover_order.Brake, has_orphans: bool
    ) -> list[Told]:
        is_isolated = brake == "held" and has_orphans
        if is_isolated == self._is_isolated:
            return []
        self._is_isolated = is_isolated
        reached, site = inputs.view.reached + 1, len(inputs.view.peers) + 1
        if not is_isolated:
            return [
                Told(kind="brake", subject="site", text="takeovers are allowed again")
            ]
        text = f"takeovers suspended: only {reached} of {site} devices are reachable"
        return [Told(kind="brake", subject="site", text=text)]

    def _unschedulable_events(
        self, inputs: Scene, slot: Slot, now: float
    ) -> list[Told]:
        if self._orphans.get(slot) != now:
            return []
        holder = self._name(inputs, self.tenure.holder(slot))
        text = (
            f"{holder} is down and no device can take over: {self._unschedulable[slot]}"
        )
        return [Told(kind="homeless", subject=slot, text=text)]

    @staticmethod
    def _is_running(inputs: Scene, slot: Slot) -> bool:
        local = inputs.own.get(slot)
        return local is not None and local.is_running

    @staticmethod
    def _name(inputs: Scene, device: str) -> str:
        return name_of(inputs.view.peers.get(device), device)


def _unschedulable_reason(ranking: Ranking) -> str:
    if not ranking.reasons:
        return "no device of this site is reachable"
    return "; ".join(f"{name}: {why}" for name, why in sorted(ranking.reasons.items()))
