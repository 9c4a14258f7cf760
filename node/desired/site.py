"""What the documents at hand say of this site, as mesh and placement need it.

The hub's plan names who is there and where; who they are and what they may run is the
operators' and the devices' own word, from documents this device judged itself. A site
takes a turn every second or two, for months, and its documents change every few days:
what follows from them alone is kept between turns.
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec import Struct, field

from edge.documents import Deployment, Plan, SiteMember
from edge.model import Workload
from edge.names import SLOT, NodeName, SiteName, Slot, deployment_of
from edge.placement import Ask, NodeView, facts_labels, slot_kinds, together, volumes
from edge.trust import Ledger
from netmesh.view import Roster, RosterEntry


class Movable(Struct, frozen=True, kw_only=True):
    """A slot that may move, with what runs in it."""

    slot: Slot
    deployment: str
    version: int
    workload: Workload
    beside: tuple[Ask, ...] = ()
    """What has to be on the same device."""
    follows: tuple[str, ...] = ()
    """Of a job: the services it shares a volume with. It goes only where one is."""

    @property
    def ask(self) -> Ask:
        """Return the question where it may be, with all that comes along."""
        own, others = self.workload, self.beside
        return Ask(deployment=self.deployment, workload=own, beside=others)


def members(ledger: Ledger, plan: Plan | None) -> tuple[SiteMember, ...]:
    """Return the plan's devices that are members by their own chain, not revoked."""
    found = plan.members if plan else ()
    return tuple(
        each
        for each in found
        if each.device in ledger.members and not ledger.is_revoked(each.device)
    )


def roster(ledger: Ledger, plan: Plan | None, site: str, port: int) -> Roster:
    """Return who belongs to the mesh of a site; ``port`` is everybody's UDP port."""
    found: dict[str, RosterEntry] = {}
    for each in members(ledger, plan):
        member = ledger.members[each.device].member
        found[each.device] = RosterEntry(
            device=each.device,
            name=member.name,
            mesh=member.keys.mesh,
            sign=member.keys.sign,
            addresses=((each.address, port),) if each.address else (),
        )
    return Roster(site=site, members=dict(sorted(found.items())))


def nodes(ledger: Ledger, plan: Plan | None) -> dict[str, NodeView]:
    """Return the site's devices as placement sees them, by device id."""
    return {each.device: _view(ledger, each) for each in members(ledger, plan)}


def movable(ledger: Ledger, slots: Iterable[str]) -> dict[Slot, Movable]:
    """Return what is in each of these slots, for those that may move."""
    found: dict[Slot, Movable] = {}
    for slot in sorted(set(slots)):
        if SLOT.fullmatch(slot) is None:
            continue
        deployment = ledger.deployments.get(deployment_of(slot))
        for workload in deployment.workloads if deployment else ():
            if deployment and _moves(workload, slot):
                copy = together.number(slot)
                found[Slot(slot)] = Movable(
                    slot=Slot(slot),
                    deployment=deployment.name,
                    version=deployment.version,
                    workload=workload,
                    beside=together.ask(deployment, workload, copy=copy).beside,
                    follows=_followed(deployment, workload),
                )
    return found


def planned(plan: Plan | None) -> Mapping[Slot, tuple[str, int]]:
    """Return who holds each slot by the hub's plan, and in which term."""
    slots = plan.slots if plan else ()
    return {Slot(each.slot): (each.device, each.term) for each in slots}


def versions(plan: Plan | None) -> Mapping[Slot, int]:
    """Return the revision of each slot by the hub's plan."""
    slots = plan.slots if plan else ()
    return {Slot(each.slot): each.version for each in slots}


def _followed(deployment: Deployment, job: Workload) -> tuple[str, ...]:
    """Return the services a job follows; none if one of them runs on every device."""
    services = volumes.followed_services(deployment.workloads, job)
    if deployment.together or any(map(slot_kinds.is_bound, services)):
        return ()
    return tuple(service.name for service in services)


def _moves(workload: Workload, slot: str) -> bool:
    is_movable = workload.failover != "none" and not slot_kinds.is_bound(workload)
    return is_movable and slot_kinds.is_of(workload, slot)


def _view(ledger: Ledger, member: SiteMember) -> NodeView:
    node, word = ledger.nodes.get(member.device), ledger.word_on(member.device)
    labels = word.labels if word else {}
    view = NodeView(
        name=NodeName(member.name),
        site=SiteName(word.site if word else ""),
        labels=dict(labels),
        scheduling=node.scheduling if node else "active",
        ready=ledger.may_run(member.device),
        sealed=frozenset(member.sealed),
    )
    if member.facts is None:
        return view
    return msgspec.structs.replace(
        view,
        labels={**labels, **facts_labels(member.facts)},
        architecture=member.facts.architecture,
        memory=member.facts.memory - member.reserved,
        cpus=member.facts.cpus,
        devices=member.facts.devices,
        ports=member.facts.ports,
    )


class Papers(Struct, kw_only=True):
    """Kept while the ledger stands still; ``port`` is the mesh's UDP port."""

    ledger: Ledger
    port: int
    roster: Roster = field(default_factory=Roster)
    """Who belongs to the site."""
    nodes: Mapping[str, NodeView] = field(default_factory=dict)
    """Its devices as placement sees them, by device id."""
    planned: Mapping[Slot, tuple[str, int]] = field(default_factory=dict)
    """Who holds each slot by the hub's plan: device, term."""
    versions: Mapping[Slot, int] = field(default_factory=dict)
    """The revision of each slot by the same plan."""
    has_plan: bool = False
    listed: frozenset[str] = frozenset()
    """Devices that it names and that are not revoked."""
    _revision: int = -1
    _known: dict[str, Movable | None] = field(default_factory=dict)
    _asked: frozenset[str] = frozenset()
    _movable: Mapping[Slot, Movable] = field(default_factory=dict)
    """The answer to the question asked last: the same object while it is the same."""

    def read(self) -> None:
        """Take in what changed since the last time."""
        ledger = self.ledger
        if ledger.revision == self._revision:
            return
        plan = ledger.plan
        site = ledger.site_of(ledger.me)
        self.roster = roster(ledger, plan, site, self.port)
        self.nodes = nodes(ledger, plan)
        self.planned = planned(plan)
        self.versions = versions(plan)
        self.has_plan = plan is not None
        named = (each.device for each in plan.members) if plan else ()
        self.listed = frozenset(each for each in named if not ledger.is_revoked(each))
        self._known, self._asked, self._movable = {}, frozenset(), {}
        self._revision = ledger.revision

    def movable(self, slots: Iterable[str]) -> Mapping[Slot, Movable]:
        """Return what is in each of these slots, for those that may move.

        And in those that share a device with them.
        """
        self.read()
        asked = frozenset(slots)
        if asked != self._asked:
            self._learn(asked)
            joined = {*asked, *self._beside(asked)}
            self._learn(joined)
            found = ((Slot(slot), self._known[slot]) for slot in sorted(joined))
            self._movable = {slot: each for slot, each in found if each is not None}
            self._asked = asked
        return self._movable

    def lasting(self, slots: Iterable[str]) -> Iterator[str]:
        """Yield the slots that are there whether or not the hub names them."""
        for slot in slots:
            found = self.one(slot)
            if found and not slot_kinds.is_extra(found.workload, slot):
                yield slot

    def one(self, slot: str) -> Movable | None:
        """Return what is in one slot, None if it may not move."""
        self.read()
        self._learn((slot,))
        return self._known[slot]

    def _beside(self, slots: Iterable[str]) -> Iterator[str]:
        """Yield the slots that share a device with these."""
        for slot in slots:
            found = self._known[slot]
            if found is not None and found.beside:
                yield from (each for each, _ in together.slots(found.ask, found.slot))

    def _learn(self, slots: Iterable[str]) -> None:
        new = [slot for slot in slots if slot not in self._known]
        found = movable(self.ledger, new)
        self._known.update({slot: found.get(Slot(slot)) for slot in new})
