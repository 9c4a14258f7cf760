"""Checks a neighbour's offer of a sync against this device's documents, units and capacity."""

from collections.abc import Collection

from msgspec.structs import replace

from edge.errors import ConfigError, TemporaryError
from edge.placement import Load
from node.failover import takeover_order
from node.replication.model.inputs import UnitInput
from node.replication.model.orders import SyncOffer
from node.replication.site import admission, revisions_in_use, units
from node.replication.site.observation import SiteObservation
from node.replication.site.units import UnitSpec


def match_offer(
    site: SiteObservation, specs: Collection[UnitSpec], offer: SyncOffer
) -> tuple[UnitSpec, SyncOffer]:
    """Return the local unit that an offered sync is for, and the offer under that unit's name.

    Units are matched by their volumes, because the sender may run another revision with other
    names. Raise `TemporaryError` if the offer does not fit, because this device may be about to
    receive the sender's revision.
    """
    sent = offer.snapshot.unit
    deployments = revisions_in_use.resolve(site).deployments
    local = [each for each in specs if each.settings and each.unit.shares_volume(sent)]
    if any(each.unit.is_per_device for each in local):
        raise TemporaryError("has data of its own in these volumes")
    named = [each for each in local if each.unit.id == sent.id]
    spec = units.describe_unit(sent, deployments)
    if not local or (named and not offer.follows_volumes):
        if problem := admission.offer_problem(spec, offer.snapshot):
            raise TemporaryError(problem)
        return next(iter(named), spec), offer
    is_joined = named and all(each.is_part for each in local)
    if not offer.follows_volumes or not (len(local) == 1 or is_joined):
        raise TemporaryError(f"does not have this revision of {sent.deployment} yet")
    spec = (named or local)[0]
    mounted = {name for each in local for name in each.unit.volumes}
    unit = replace(
        spec.unit,
        volumes=tuple(sorted(mounted.intersection(sent.all_volumes))),
        unmounted=tuple(sorted({*sent.all_volumes} - mounted)),
    )
    if problem := admission.content_problem(offer.snapshot):
        raise TemporaryError(problem)
    return spec, replace(offer, snapshot=replace(offer.snapshot, unit=unit))


def require_acceptable(
    site: SiteObservation, spec: UnitSpec, inputs: UnitInput, sender: str, offer: SyncOffer
) -> None:
    """Raise if this device must not receive a sync: `TemporaryError` if only for now."""
    if not _may_send(site, spec, inputs, sender):
        raise TemporaryError("has not learned yet where the workload runs")
    if problem := _capacity_problem(site, spec, inputs, offer):
        raise ConfigError(problem)


def _may_send(site: SiteObservation, spec: UnitSpec, inputs: UnitInput, sender: str) -> bool:
    """Return whether to accept a sync from ``sender``.

    These devices are accepted:

    * The replicas' owner, or their primary if they are stopped and so have no owner.
    * The other device of the last sync.
    * Any neighbour that is trusted to have the data, if the replicas are assigned here.
    """
    owner = inputs.owner or (inputs.primary.device if inputs.primary else "")
    if sender in {owner, inputs.record.peer if inputs.record else ""}:
        return True
    return inputs.local.is_assigned and admission.may_have_data(site.agent.ledger, spec, sender)


def _capacity_problem(
    site: SiteObservation, spec: UnitSpec, inputs: UnitInput, offer: SyncOffer
) -> str:
    agent = site.agent
    failover = site.failover
    # A replica that an update adds to a waiting unit waits for the same data.
    is_awaited = spec.settings and inputs.local.is_assigned and inputs.local.has_volumes is False
    if not is_awaited and (problem := admission.volume_conflict(spec, agent.replicas())):
        return problem
    if inputs.local.is_assigned or offer.return_reason:
        return ""
    node = failover.nodes.get(inputs.me)
    is_rebooting = offer.mode != "snapshot" and inputs.me in failover.in_downtime
    if node is None or site.is_leaving or is_rebooting:
        return "is shutting down or not in the site's failover plan"
    owners = site.rules.ownership.owner_device_ids()
    load = takeover_order.loads_by_device(owners, failover.movable).get(inputs.me)
    sealed = frozenset(agent.device.secret_versions())
    return admission.fit_problem(spec.workloads, replace(node, sealed=sealed), load or Load())
