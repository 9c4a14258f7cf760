"""`edgectl top`: how busy devices and workloads are."""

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
"""Seconds between two looks of who watches; most devices tell figures each minute."""
ORDERS = tuple({**usage.DEVICE_ORDERS, **usage.WORKLOAD_ORDERS})


@click.command()
@click.argument("name", default="", shell_complete=DEPLOYMENTS)
@click.option(
    "--sort", "order", type=click.Choice(ORDERS), help="Show the most needy first."
)
@LABELS
@listing.WATCH
@shared
def top(
    chosen: Chosen, name: str, order: str | None, *, labels: Selectors, is_watched: bool
) -> None:
    """Show how busy the devices are, or the replicas of NAME.

    NAME is a deployment, a workload or a replica: web, web/nginx, web/nginx.2. Or it is
    a device: then all that runs there is shown. AGE says how old the figures are.
    """
    orders = usage.WORKLOAD_ORDERS if name else usage.DEVICE_ORDERS
    if order and order not in orders:
        what = "replicas" if name else "devices"
        problem = f"cannot sort {what} by {order}; take {', '.join(orders)}"
        raise click.UsageError(problem)
    with open_fleet(chosen.context) as opened:

        def look(find: Callable[[], Iterable[Use]]) -> Ask[Use]:
            def ask(known: str, _wait: float) -> tuple[list[Use], str]:
                if known:
                    time.sleep(LOOK_EVERY)
                rows = _labelled(opened, labels, find())
                return usage.ordered(rows, order), "seen"

            return ask

        if name:
            of_work = Listing(
                ask=look(lambda: _workloads(opened, name)),
                data=usage.data,
                table=lambda rows: usage.workloads_table(
                    rows, opened.now(), is_wide=chosen.is_wide
                ),
                key=("deployment", "workload", "node"),
            )
            listing.show(chosen, of_work, is_watched=is_watched)
        else:
            of_devices = Listing(
                ask=look(lambda: _devices(opened)),
                data=usage.data,
                table=lambda rows: usage.devices_table(
                    rows, opened.now(), is_wide=chosen.is_wide
                ),
                key=("node",),
            )
            listing.show(chosen, of_devices, is_watched=is_watched)


def _devices(opened: Fleet) -> Iterable[DeviceUse]:
    return map(usage.device, opened.hub.figures(usage.OF_DEVICES))


def _workloads(opened: Fleet, name: str) -> Iterable[WorkloadUse]:
    rows = _replicas(opened, name)
    return usage.workloads(rows, opened.hub.figures(usage.keys(rows)))


def _replicas(opened: Fleet, name: str) -> tuple[ReplicaRow, ...]:
    """Return the replicas that are meant; what none is called may be a device."""
    try:
        return targets.matching(calling.replicas(opened, name), name)
    except Ended:
        here = tuple(row for row in opened.hub.replicas() if row.node == name)
        if here or any(row.name == name for row in opened.hub.nodes()):
            return here
        raise


def _labelled(opened: Fleet, labels: Selectors, rows: Iterable[Use]) -> list[Use]:
    found = list(rows)
    if not labels:
        return found
    nodes = {each.name for each in show.labelled(opened.hub.nodes(), labels)}
    return [row for row in found if row.node in nodes]
