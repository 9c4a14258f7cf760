"""When a replica may leave its node, and when it may not leave yet.

- A slot leaves a node only for a cause the operator signed: it is no longer asked for,
  a newer version, other labels or sites, drained, revoked. The node would not give it
  up for anything else, so moving it would make two. Under a rollout a newer version
  alone is none: what serves stays where it is. A job also leaves to follow the service
  that it shares a volume with.
- A drained node keeps an ``available`` replica until the new holder reports its own
  healthy: draining is no outage. Everything else moves at once, because two copies may
  be worse than none.
"""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.documents import Deployment
from edge.model import ReplicaPlace, Workload
from edge.names import FACT_PREFIX, Slot, deployment_of
from edge.placement import eligible, locality, sizes, slot_kinds, together, volumes
from edge.placement.sizes import Sizes
from hub.fleet.devices import Standing

Asked = tuple[Deployment, Workload]


class Ground(Struct, frozen=True, kw_only=True):
    """What is asked for: deployments, and what else counts while they are staged."""

    deployments: Mapping[str, Deployment]
    """What places follow: the newest of each, or the one that its rollout went back
    to."""
    before: Mapping[str, Deployment] = field(default_factory=dict)
    """What staged ones come from, until they are there."""
    staged: frozenset[str] = frozenset()
    """Deployments under a rollout."""

    def sized(self, counts: Sizes) -> "Ground":
        """Return this with a number of replicas wherever there is a range."""
        after, before = (
            {name: sizes.fixed(each, counts) for name, each in found.items()}
            for found in (self.deployments, self.before)
        )
        return Ground(deployments=after, before=before, staged=self.staged)

    def asked(self, slot: Slot) -> Asked | None:
        """Return what a slot belongs to, None when it is asked for no longer."""
        newest = workload_of(self.deployments, slot)
        return newest or workload_of(self.before, slot)


def workload_of(deployments: Mapping[str, Deployment], slot: Slot) -> Asked | None:
    """Return what a slot belongs to, None when it is asked for no longer."""
    deployment = deployments.get(deployment_of(slot))
    for workload in deployment.workloads if deployment else ():
        if slot_kinds.is_of(workload, slot):
            return (deployment, workload) if deployment else None
    return None


def can_move(workload: Workload, slot: str) -> bool:
    """Return whether a slot may change hands without the hub."""
    return workload.failover != "none" and "@" not in slot


def has_cause(
    asked: Asked | None,
    place: ReplicaPlace,
    node: Standing | None,
    *,
    is_staged: bool = False,
) -> bool:
    """Return whether ``place`` may leave ``node``; ``is_staged``: under a rollout."""
    if node is None or must_leave(node) or asked is None:
        return True
    deployment, workload = asked
    is_older = deployment.version > place.version and not is_staged
    if is_older or not slot_kinds.is_alike(workload, place.slot):
        return True
    return not (slot_kinds.is_at(place.slot, node.site) and fits(asked, node))


def is_requested(asked: Asked | None, place: ReplicaPlace, target: str | None) -> bool:
    """Return whether a newer revision moves a replica back to its data on a device."""
    if asked is None or target is None or asked[0].version <= place.version:
        return False
    ask = together.ask(*asked, copy=together.number(place.slot))
    return locality.requested_move(ask, Slot(place.slot)) == target


def follows_service(asked: Asked | None, slot: str, node: Standing | None) -> bool:
    """Return whether a slot is a job that may move to the service it shares data with.

    A device that reports no volumes is too old to give a job up for that reason.
    """
    if asked is None or "@" in slot or node is None or node.volumes is None:
        return False
    deployment, job = asked
    services = volumes.followed_services(deployment.workloads, job)
    return bool(services) and not deployment.together


def must_leave(node: Standing) -> bool:
    """Return whether nothing may stay on a node: the operator said so."""
    return node.is_revoked or node.scheduling == "drained"


def fits(asked: Asked, node: Standing) -> bool:
    """Return whether the operator allows a workload on a node, as far as is known.

    And all that has to be there with it.
    """
    return all(
        eligible(
            each,
            site=node.site,
            labels={**_unknown_facts(each, node), **node.all_labels},
        )
        is None
        for each in together.company(*asked)
    )


def is_kept(
    asked: Asked | None,
    place: ReplicaPlace,
    node: Standing | None,
    taker: Standing | None,
    *,
    is_staged: bool = False,
) -> bool:
    """Return whether a drained ``node`` holds on until ``taker`` is healthy.

    ``asked`` is in the version that the taker gets. Under a rollout that may be another
    than here, older or newer, and what serves stays all the same.
    """
    if node is None or node.is_revoked or node.scheduling != "drained":
        return False
    if asked is None or "@" in place.slot:
        return False
    deployment, workload = asked
    is_same = deployment.version == place.version
    if workload.failover != "available" or not (is_same or is_staged):
        return False
    return taker is None or not _is_healthy(taker, place.slot, deployment.version)


def _unknown_facts(workload: Workload, node: Standing) -> dict[str, str]:
    """Return facts taken for granted: not having heard of them is no cause."""
    if node.facts_labels:
        return {}
    return {
        key: value
        for key, value in workload.require.items()
        if key.startswith(FACT_PREFIX)
    }


def _is_healthy(taker: Standing, slot: str, version: int) -> bool:
    if taker.heard is None or not taker.is_reporting:
        return False
    return any(
        each.slot == slot and each.version >= version and each.healthy
        for each in taker.heard.report.replicas
    )
