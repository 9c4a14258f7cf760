"""Learns of failovers among devices from their reports; the highest term wins.

- A device that reports a movable slot in a higher term than the hub knows owns it. An
  equal or lower term changes nothing, and neither does a replica that is stopping or
  still waiting for a lease or for its neighbours.
- A claim is ignored if the slot cannot move or is in no deployment, if the device is
  revoked, unapproved or at another site, or if the term is more than `JUMP_MAX` ahead.
- Of two devices that report the same term, the larger id wins, as on the devices
  (`node.failover.conflicts`).
"""

from collections.abc import Iterable, Iterator, Mapping

from edge.documents import Report
from edge.model import ReplicaPlace, ReplicaStatus, Workload
from edge.names import NodeName, Slot
from edge.placement import slot_kinds
from edge.trust import Ledger
from edge.trust.versions import JUMP_MAX
from hub.placement import companies, moves
from hub.placement.assignments import Holding
from hub.placement.moves import Ground

IDLE = frozenset({"waiting", "stopping"})
Taken = Mapping[Slot, tuple[NodeName, ReplicaPlace]]
"""Slot → the device that took it over, and its place as reported."""


def learn(
    ledger: Ledger,
    owners: Mapping[Slot, Holding],
    reports: Iterable[Report],
    targets: Ground,
) -> Taken:
    """Return the slots whose owner or term differs from the hub's record."""
    best: dict[Slot, tuple[tuple[int, str], NodeName, ReplicaPlace]] = {}
    for report in reports:
        for replica in claimed(ledger, owners, report, targets):
            slot, rank = Slot(replica.slot), (replica.term, report.device)
            if slot not in best or rank > best[slot][0]:
                best[slot] = (rank, NodeName(report.node), _place(replica))
    taken = {slot: (node, place) for slot, (_, node, place) in best.items()}
    terms = {slot: replica.term for slot, replica in owners.items()}
    return dict(sorted(companies.followed(targets.deployments, taken, terms).items()))


def claimed(
    ledger: Ledger, owners: Mapping[Slot, Holding], report: Report, targets: Ground
) -> Iterator[ReplicaStatus]:
    """Yield the replicas that a device validly reports in a higher term."""
    for replica in report.replicas:
        owner = owners.get(Slot(replica.slot))
        known_term = owner.term if owner else 0
        is_newer = known_term < replica.term <= known_term + JUMP_MAX
        if not is_newer or replica.state in IDLE:
            continue
        spec = targets.asked(Slot(replica.slot))
        if spec is not None and _may_hold(
            ledger, owner, report, (replica.slot, spec[1])
        ):
            yield replica


def highest(reports: Iterable[Report]) -> dict[Slot, int]:
    """Return the highest term reported for each slot, whether valid or not.

    The hub's next term for a slot is higher than this.
    """
    terms: dict[Slot, int] = {}
    for report in reports:
        for replica in report.replicas:
            slot = Slot(replica.slot)
            terms[slot] = max(replica.term, terms.get(slot, 0))
    return terms


def _may_hold(
    ledger: Ledger, owner: Holding | None, report: Report, entry: tuple[str, Workload]
) -> bool:
    slot, workload = entry
    if not moves.can_move(workload, slot):
        return False
    device = report.device
    if ledger.is_revoked(device) or not ledger.may_run(device):
        return False
    site = ledger.site_of(device)
    if not slot_kinds.is_at(slot, site):
        return False
    if owner is None:
        return not workload.sites or site in workload.sites
    return _belongs_to_site(ledger, owner, slot, site)


def _belongs_to_site(ledger: Ledger, owner: Holding, slot: str, site: str) -> bool:
    """Return whether a slot's owner is at a site, or that site's plan lists it."""
    plan = ledger.plans.get(site)
    is_planned = plan is not None and any(each.slot == slot for each in plan.slots)
    return is_planned or site == ledger.site_of(ledger.names.get(owner.node, ""))


def _place(status: ReplicaStatus) -> ReplicaPlace:
    return ReplicaPlace(
        slot=status.slot,
        deployment=status.deployment,
        workload=status.workload,
        version=status.version,
        term=status.term,
    )
