"""Update order: whether a new container may start before the old one stops.

Start-first has no downtime: the old container runs until the new one is healthy.
Stop-first is used if both would need an exclusive resource. Devices and `edgectl plan`
apply the same rule. A workload's own ``order`` overrides the rollout's, and only it lets both
containers publish the same host port. For blue-green, `edgectl` checks that before signing.
"""

from edge.model import Workload
from edge.rollout import strategies
from edge.rollout.shapes import Limit, Order, Rollout

IMAGE_VOLUMES_FEATURE = "stops-for-image-volumes"
"""Reported by devices that apply `stops_for_image_volumes`; older ones start first."""


def stops_for_image_volumes(rollout: Rollout, workload_order: str = "") -> bool:
    """Return whether a container with an image's `VOLUME` stops first, to pass its data on.

    It does unless the manifest demands that old and new containers overlap.
    """
    has_two_sets = strategies.get_strategy(rollout.strategy).has_two_sets
    order = workload_order or rollout.order
    return not (has_two_sets or order == "start-first" or rollout.max_unavailable == Limit())


def clash(workload: Workload, rollout: Rollout) -> str:
    """Return why the old container must stop first in this rollout, or ""."""
    if strategies.get_strategy(rollout.strategy).has_two_sets:
        return never_beside(workload, rollout.order)
    return stops_first(workload, rollout.order)


def rolls_back_start_first(old: Workload, new: Workload, rollout: Rollout) -> bool:
    """Return whether a rollback may start the restored container before it stops the failed one.

    ``old`` is the workload to which the rollback returns, and ``new`` is the one that has failed.
    """
    if old.run or new.run or old.replication or old.failover == "strict":
        return False
    return not (strategies.get_strategy(rollout.strategy).has_two_sets or clash(new, rollout))


def never_beside(workload: Workload, order: Order = "auto") -> str:
    """Return why old and new containers cannot run side by side, or "" if they can.

    Port conflicts are not checked.
    """
    if workload.failover == "strict":
        return "strict failover allows only one running copy"
    if workload.leader:
        return "`leader` allows only one replica on a device"
    order = workload.order or order
    if order == "stop-first":
        return "the manifest sets the order to stop-first"
    return "" if order == "start-first" else _shared_resource(workload)


def stops_first(workload: Workload, order: Order = "auto") -> str:
    """Return why the old container must stop first, or "" for start-first.

    An explicit ``start-first`` overrides conflicts over volumes, devices and the host
    network. The workload's own also overrides published ports, but never ``strict`` failover.
    """
    holds_ports = workload.network == "bridge" and workload.ports
    if holds_ports and workload.failover != "strict" and not workload.order:
        return f"host port {workload.ports[0].host} can have only one listener"
    return never_beside(workload, order)


def stops_only_for_ports(workload: Workload) -> bool:
    """Return whether a service could safely start first, if it set its own ``order``."""
    return bool(stops_first(workload)) and not (workload.run or never_beside(workload))


def _shared_resource(workload: Workload) -> str:
    if workload.network == "host":
        return "both would listen on the host's network"
    written = [each.source for each in workload.volumes if not each.read_only]
    if written:
        return f"both would write to volume {written[0]}"
    if workload.devices:
        return f"both would use {workload.devices[0]}"
    return ""
