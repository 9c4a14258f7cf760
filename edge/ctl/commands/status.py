"""`edgectl status`: the state of a fleet on one screen."""

from collections.abc import Iterable, Iterator
from http import HTTPStatus

import click

from edge.api.deployments import DeploymentRow, RolloutRow
from edge.ctl import diagnostics
from edge.ctl.commands import doctor
from edge.ctl.fleet import overview
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.fleet.overview import FleetSnapshot
from edge.ctl.options import GlobalOptions, global_options
from edge.ctl.output import terminal
from edge.ctl.output.exits import ExitCode
from edge.errors import RequestError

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
        rollouts=tuple(_fetch_rollouts(fleet, deployments)),
        alerts=state.alerts,
        silenced_sites=tuple(state.maintenance),
        findings=diagnostics.run_checks(state),
        is_hub_recovering=bool(state.hub_asks_for),
    )


def _fetch_rollouts(fleet: Fleet, deployments: Iterable[DeploymentRow]) -> Iterator[RolloutRow]:
    for deployment in deployments:
        try:
            if rollout := fleet.hub.get_rollout_with_encrypted_logs(deployment.name):
                yield rollout
        except RequestError as error:
            if error.status != HTTPStatus.NOT_FOUND:  # deleted since it was listed
                raise
