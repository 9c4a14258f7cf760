"""Warns that a renamed service's callers are down between its update and their own."""

from collections.abc import Iterator, Sequence

from edge.documents import Deployment
from edge.model import Workload
from edge.services import policy
from edge.tools.ctl.deploy.previews.plan import ReplicaChange


def lost_name_warnings(
    before: Deployment | None, after: Deployment, changes: Sequence[ReplicaChange] = ()
) -> Iterator[str]:
    """Warn of each likely rename of a service that other workloads call by its name.

    The warning suggests an alias for the old name. Tutti does not add one by itself: if it guessed
    the rename wrongly, the callers would send their data to an unrelated service.
    """
    if before is None or not after.fallback:
        return
    known = before.workloads_by_name
    added = [each for each in after.workloads if each.name not in known]
    names = {name for each in after.workloads for name in (each.name, *each.aliases)}
    for old in before.workloads:
        others = (each for each in before.workloads if each is not old)
        is_called = any(policy.may_connect(before.name, e, before.name, old) for e in others)
        if old.name in names or not is_called:
            continue
        switched = {each.is_switched for each in changes if each.workload == old.name}
        if switched == {True} and old.reach != "fleet":
            continue  # its callers are updated in the same layout switch
        if successors := " or ".join(each.name for each in added if _may_replace(old, each)):
            yield (
                f"callers of {old.name} fail from its removal until their own update, which a pause"
                f" or a hub outage delays. If {successors} replaces it, give that workload"
                f' aliases = ["{old.name}"] until the rollout has finished'
            )


def _may_replace(old: Workload, new: Workload) -> bool:
    has_same_port = not set(policy.service_ports(old)).isdisjoint(policy.service_ports(new))
    return has_same_port or (policy.is_service(new) and old.image.reference == new.image.reference)
