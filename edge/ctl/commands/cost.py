"""`edgectl cost`: what devices send, receive and write."""

import click

from edge.api.cost import CostRow, Costs, WorkloadCost
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import NODES, Chosen, shared
from edge.ctl.output import tables, terminal, units
from edge.ctl.output.exits import not_found

MONTH = 30 * 24 * 3600.0
SHORTEST = 600.0
"""Seconds to go by at least: the first minutes of a device are not like a month."""
TITLES = ("RECEIVED", "SENT", "A MONTH", "WRITTEN", "A MONTH")


@click.command()
@click.argument("node", default="", shell_complete=NODES)
@shared
def cost(chosen: Chosen, node: str) -> None:
    """Show what each device cost in the last day: bytes on the network and on flash.

    With NODE also its workloads, and what Tutti itself says there.
    """
    with open_fleet(chosen.context) as opened:
        found = opened.hub.costs()
        names = {each.node for each in found.nodes}
        if node and node not in names:
            problem = f"cannot show what {node!r} costs: there is no such device"
            raise not_found(f"{problem}; see `edgectl get nodes`")
        now = opened.now()
    rows = [each for each in found.nodes if node in {"", each.node}]
    if chosen.is_json:
        terminal.show(chosen.data(rows))
    elif node:
        terminal.show(_one(rows[0], found, now))
    else:
        lines = [(row.node, row.site, *_cells(row, row.measured_for)) for row in rows]
        terminal.show(tables.table(("NODE", "SITE", *TITLES), lines))


def _one(row: CostRow, found: Costs, now: float) -> str:
    """Return a device, its workloads and its features."""
    all_of_it = ("all of the device", *_cells(row, row.measured_for))
    parts_of_it = (
        (each.workload, *_cells(each, row.measured_for)) for each in row.workloads
    )
    lines = (all_of_it, *parts_of_it)
    measured = units.span(row.measured_for)
    parts = [f"measured over {measured}", tables.table(("", *TITLES), lines)]
    counted_for = now - found.counted_at
    if row.features:
        said = [
            (name, units.rough(size), _monthly(size, counted_for))
            for name, size in row.features.items()
        ]
        title = f"what hub and device said to each other in {units.span(counted_for)}"
        parts += ["", title, tables.table(("FEATURE", "BYTES", "A MONTH"), said)]
    return "\n".join(parts)


def _cells(cost: CostRow | WorkloadCost, measured_for: float) -> tuple[str, ...]:
    return (
        units.rough(cost.received),
        units.rough(cost.sent),
        _monthly(cost.received + cost.sent, measured_for),
        units.rough(cost.written),
        _monthly(cost.written, measured_for),
    )


def _monthly(size: float, measured_for: float) -> str:
    """Return what it comes to in a month, "" where there is nothing to go by."""
    return units.rough(size * MONTH / measured_for) if measured_for >= SHORTEST else ""
