"""`edgectl top`: shows the resource usage of devices and workloads."""

import time
from collections.abc import Callable, Iterable

import click

from edge.api.nodes import ReplicaRow
from edge.ctl import listing
from edge.ctl.commands import show
from edge.ctl.commands.show import LABELS, Selectors
from edge.ctl.fleet import usage
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.fleet.usage import DeviceUse, Use, WorkloadUse
from edge.ctl.listing import Ask, Listing
from edge.ctl.options import DEPLOYMENTS, Chosen, shared
from edge.ctl.output.exits import Ended
from edge.ctl.remote import calling, targets

LOOK_EVERY = 3.0
"""Seconds between refreshes; most devices report metrics every minute."""
ORDERS = tuple({**usage.DEVICE_ORDERS, **usage.WORKLOAD_ORDERS})


@click.command()
@click.argument("name", default="", shell_complete=DEPLOYMENTS)
@click.option(
    "--sort", "order", type=click.Choice(ORDERS), help="Sort by this, worst first."
)
@LABELS
@listing.WATCH
@shared
def top(
    opts: Chosen, name: str, order: str | None, *, labels: Selectors, is_watched: bool
) -> None:
    """Show the resource usage of devices, or of the replicas of NAME.

    NAME is a deployment, a workload or a replica: web, web/nginx, web/nginx.2. It can
    also be a device, to show all of its replicas. AGE is the age of the metrics.
    """
    orders = usage.WORKLOAD_ORDERS if name else usage.DEVICE_ORDERS
    if order and order not in orders:
        what = "replicas" if name else "devices"
        problem = f"cannot sort {what} by {order}; use {', '.join(orders)}"
        raise click.UsageError(problem)
    with open_fleet(opts.context) as fleet:

        def poller(find: Callable[[], Iterable[Use]]) -> Ask[Use]:
            def fetch(last_etag: str, _wait: float) -> tuple[list[Use], str]:
                if last_etag:
                    time.sleep(LOOK_EVERY)
                rows = _labelled(fleet, labels, find())
                return usage.ordered(rows, order), "seen"

            return fetch

        if name:
            workload_view = Listing(
                ask=poller(lambda: _workloads(fleet, name)),
                data=usage.data,
                table=lambda rows: usage.workloads_table(
                    rows, fleet.now(), is_wide=opts.is_wide
                ),
                key=("deployment", "workload", "node"),
            )
            listing.show(opts, workload_view, is_watched=is_watched)
        else:
            device_view = Listing(
                ask=poller(lambda: _devices(fleet)),
                data=usage.data,
                table=lambda rows: usage.devices_table(
                    rows, fleet.now(), is_wide=opts.is_wide
                ),
                key=("node",),
            )
            listing.show(opts, device_view, is_watched=is_watched)


def _devices(fleet: Fleet) -> Iterable[DeviceUse]:
    return map(usage.device, fleet.hub.figures(usage.OF_DEVICES))


def _workloads(fleet: Fleet, name: str) -> Iterable[WorkloadUse]:
    rows = _replicas(fleet, name)
    return usage.workloads(rows, fleet.hub.figures(usage.keys(rows)))


def _replicas(fleet: Fleet, name: str) -> tuple[ReplicaRow, ...]:
    """Return the replicas that match a name, or else those on the device so named."""
    try:
        return targets.matching(calling.replicas(fleet, name), name)
    except Ended:
        on_node = tuple(row for row in fleet.hub.replicas() if row.node == name)
        if on_node or any(row.name == name for row in fleet.hub.nodes()):
            return on_node
        raise


def _labelled(fleet: Fleet, labels: Selectors, rows: Iterable[Use]) -> list[Use]:
    usages = list(rows)
    if not labels:
        return usages
    nodes = {each.name for each in show.labelled(fleet.hub.nodes(), labels)}
    return [row for row in usages if row.node in nodes]
