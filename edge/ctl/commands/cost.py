"""`edgectl cost`: shows devices' network traffic and disk writes."""

import click

from edge.api.cost import CostRow, Costs, WorkloadCost
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import NODES, Chosen, shared
from edge.ctl.output import tables, terminal, units
from edge.ctl.output.exits import not_found

MONTH = 30 * 24 * 3600.0
SHORTEST = 600.0
"""The least data to project from: a device's first minutes are not typical."""
TITLES = ("RECEIVED", "SENT", "TRAFFIC/MONTH", "WRITTEN", "WRITTEN/MONTH")


@click.command()
@click.argument("node", default="", shell_complete=NODES)
@shared
def cost(opts: Chosen, node: str) -> None:
    """Show each device's network traffic and disk writes in the last day.

    With NODE, break them down by workload and show Tutti's own traffic.
    """
    with open_fleet(opts.context) as fleet:
        costs = fleet.hub.costs()
        names = {each.node for each in costs.nodes}
        if node and node not in names:
            problem = f"cannot show the cost of {node!r}: there is no such device"
            raise not_found(f"{problem}; see `edgectl get nodes`")
        now = fleet.now()
    rows = [each for each in costs.nodes if node in {"", each.node}]
    if opts.is_json:
        terminal.show(opts.data(rows))
    elif node:
        terminal.show(_format_device(rows[0], costs, now))
    else:
        lines = [(row.node, row.site, *_cells(row, row.measured_for)) for row in rows]
        terminal.show(tables.table(("NODE", "SITE", *TITLES), lines))


def _format_device(row: CostRow, costs: Costs, now: float) -> str:
    """Format one device's totals, its workloads, and its traffic by feature."""
    total = ("device total", *_cells(row, row.measured_for))
    workloads = (
        (each.workload, *_cells(each, row.measured_for)) for each in row.workloads
    )
    lines = (total, *workloads)
    measured = units.span(row.measured_for)
    parts = [f"measured over {measured}", tables.table(("", *TITLES), lines)]
    counted_for = now - costs.counted_at
    if row.features:
        features = [
            (name, units.rough(size), _monthly(size, counted_for))
            for name, size in row.features.items()
        ]
        title = f"traffic between hub and device in the last {units.span(counted_for)}"
        parts += ["", title, tables.table(("FEATURE", "BYTES", "PER MONTH"), features)]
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
    """Project a size to a month; "" if the measurement is too short."""
    return units.rough(size * MONTH / measured_for) if measured_for >= SHORTEST else ""
