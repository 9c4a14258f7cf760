"""`edgectl restart`: restarts containers one at a time."""

import click

from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options
from edge.ctl.output import terminal
from edge.ctl.remote import call_client, targets
from edge.remote.bodies import RestartRequest


@click.command()
@click.argument("workload", shell_complete=COMPLETE_DEPLOYMENTS)
@global_options
def restart(opts: GlobalOptions, workload: str) -> None:
    """Restart the containers of WORKLOAD, one at a time.

    WORKLOAD is a deployment (web), a workload (web/nginx) or a replica (web/nginx.2).
    """
    with open_fleet(opts.context) as fleet:
        candidates = call_client.candidate_replicas(fleet, workload)
        for row in targets.matching_replicas(candidates, workload):
            body = RestartRequest(slot=row.slot)
            with call_client.open_call(fleet, row.node, "restart", body) as stream:
                stream.wait_for_end()
            terminal.print_message(f"restarted {row.slot} on {row.node}")
