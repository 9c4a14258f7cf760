"""`edgectl restart`: restarts containers one at a time."""

import click

from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options
from edge.ctl.output import terminal
from edge.ctl.remote import call_client, targets
from edge.remote.bodies import RestartRequest
from edge.text_utils import to_single_line

WARNING_LENGTH_MAX = 500


@click.command()
@click.argument("workload", shell_complete=COMPLETE_DEPLOYMENTS)
@click.option(
    "--recreate",
    is_flag=True,
    help="Replace each container with a new one. Deletes files outside its volumes.",
)
@global_options
def restart(opts: GlobalOptions, workload: str, *, recreate: bool) -> None:
    """Restart the containers of WORKLOAD, one at a time.

    WORKLOAD is a deployment (web), a workload (web/nginx) or a replica (web/nginx.2).
    Waits until each replica is healthy, and stops with exit code 1 at one that keeps failing.
    """
    with open_fleet(opts.context) as fleet:
        candidates = call_client.candidate_replicas(fleet, workload)
        for row in targets.matching_replicas(candidates, workload):
            body = RestartRequest(slot=row.slot, recreate=recreate)
            with call_client.open_call(fleet, row.node, "restart", body) as stream:
                while (chunk := stream.take()) is not None:
                    warning = to_single_line(chunk.decode(errors="replace"), WARNING_LENGTH_MAX)
                    terminal.print_message(f"warning: {row.slot}: {warning}")
            verb = "recreated" if recreate else "restarted"
            terminal.print_message(f"{verb} {row.slot} on {row.node}")
