"""Decides which neighbours may get a unit's data, and whether this device can take it.

The sender checks only what operators have signed, so that neither a hub nor a stolen join token can
have data sent anywhere. The receiver checks whether it could run the replicas.
"""

from collections.abc import Iterable, Mapping

from edge import placement
from edge.model import Workload
from edge.names import Slot, deployment_of
from edge.placement import Ask, Load, NodeView, volumes
from edge.trust import Ledger, secrets
from node.containers import stored_volumes
from node.containers.replica import Replica
from node.desired import eligibility
from node.replication.model.models import Snapshot
from node.replication.site.units import UnitSpec


def receiver_refusal(ledger: Ledger, spec: UnitSpec, device: str) -> str:
    """Return why a neighbour must not get a unit's data, or ""."""
    if refused := secrets.withheld(ledger, f"{spec.unit.deployment}/", device):
        if refused.reason not in {"wrong-member", "out-of-scope"}:
            return refused.problem
        name = ledger.members[device].member.name
        return f"is not approved for this deployment (edgectl node approve {name})"
    if ledger.site_of(device) != ledger.site_of(ledger.me):
        return "is at another site"
    return "" if _is_eligible(ledger, spec, device) else "does not match the placement rules"


def may_have_data(ledger: Ledger, spec: UnitSpec, device: str) -> bool:
    """Return whether to trust a neighbour's notices about a unit.

    They are trusted if the neighbour may have run the unit's replicas, or received a copy.
    """
    is_approved = secrets.withheld(ledger, f"{spec.unit.deployment}/", device) is None
    return is_approved or (ledger.may_run(device) and _is_eligible(ledger, spec, device))


def _is_eligible(ledger: Ledger, spec: UnitSpec, device: str) -> bool:
    return all(eligibility.may_run_on(device, each, ledger) for each in spec.workloads.values())


def offer_problem(spec: UnitSpec, snapshot: Snapshot) -> str:
    """Return why an offered snapshot does not match the signed deployment, or ""."""
    unit = snapshot.unit
    is_known = all(e in spec.workloads and deployment_of(e) == unit.deployment for e in unit.slots)
    signed = {name for each in spec.workloads.values() for name in volumes.named_volumes(each)}
    if (
        not is_known
        or not signed.issuperset(unit.volumes)
        or deployment_of(unit.id) != unit.deployment
    ):
        return f"does not have this revision of {unit.deployment} yet"
    return content_problem(snapshot)


def content_problem(snapshot: Snapshot) -> str:
    """Return which part of an offered snapshot does not belong to its unit, or ""."""
    unit = snapshot.unit
    if any(deployment_of(each) != unit.deployment for each in unit.slots):
        return "the replicas belong to several deployments"
    for volume in snapshot.volumes:
        is_anonymous = volume.slot in unit.slots and volume.path.startswith("/")
        is_anonymous = is_anonymous and stored_volumes.is_image_volume_of_replica(
            volume.name, volume.slot
        )
        if not (is_anonymous if volume.slot else volume.name in unit.all_volumes):
            return f"volume {volume.name} does not belong to these replicas"
    return ""


def volume_conflict(spec: UnitSpec, assigned: Iterable[Replica]) -> str:
    """Return which other replica of this device uses one of a unit's volumes, or ""."""
    for replica in assigned:
        shared = volumes.named_volumes(replica.workload).intersection(spec.unit.volumes)
        is_other = replica.slot not in spec.unit.slots
        if shared and is_other and replica.deployment == spec.unit.deployment:
            return f"its own volume {min(shared)} is in use by {replica.slot}"
    return ""


def fit_problem(workloads: Mapping[str, Workload], node: NodeView, load: Load) -> str:
    """Return why a unit's replicas could not run on a device beside its ``load``, or ""."""
    for slot, workload in workloads.items():
        if why := placement.reason(
            Ask(deployment=deployment_of(slot), workload=workload), node, load
        ):
            return why
        load.add(Slot(slot), workload)
    return ""
