"""`edgectl status`: the state of a fleet on one screen."""

import click

from edge.ctl import diagnostics
from edge.ctl.commands import doctor
from edge.ctl.fleet import overview
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.fleet.overview import FleetSnapshot
from edge.ctl.options import GlobalOptions, global_options
from edge.ctl.output import terminal
from edge.ctl.output.exits import ExitCode

UNLIMITED_COLUMNS = 10_000


@click.command()
@global_options
def status(opts: GlobalOptions) -> int:
    """Show devices, deployments, rollouts and alerts on one screen.

    Problems come first, and long lists are cut short; -o json lists everything. The exit code is 1
    if anything needs attention.
    """
    with open_fleet(opts.context) as fleet:
        summary = overview.summarise(_fetch_snapshot(fleet))
    columns = UNLIMITED_COLUMNS if opts.is_wide else terminal.size()[0]
    opts.print_result(summary, overview.format_overview(summary, columns))
    return ExitCode.OK if summary.ok else ExitCode.FAILURE


def _fetch_snapshot(fleet: Fleet) -> FleetSnapshot:
    state = doctor.collect_fleet_state(fleet)
    deployments = fleet.hub.list_deployments_if_changed("", 0.0)[0] or ()
    return FleetSnapshot(
        fleet=fleet.context.fleet,
        verified=fleet.ledger.deployments,
        nodes=state.nodes,
        deployments=deployments,
        replicas=state.replicas,
        rollouts=state.rollouts,
        alerts=state.alerts,
        silenced_sites=tuple(state.maintenance),
        findings=diagnostics.run_checks(state),
        is_hub_recovering=bool(state.hub_asks_for),
    )
