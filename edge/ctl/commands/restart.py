"""`edgectl restart`: restarts containers one at a time."""

import click

from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import DEPLOYMENTS, Chosen, shared
from edge.ctl.output import terminal
from edge.ctl.remote import calling, targets
from edge.remote.bodies import Restart


@click.command()
@click.argument("workload", shell_complete=DEPLOYMENTS)
@shared
def restart(opts: Chosen, workload: str) -> None:
    """Restart the containers of WORKLOAD, one at a time.

    WORKLOAD is a deployment, a workload or a replica: web, web/nginx, web/nginx.2.
    """
    with open_fleet(opts.context) as fleet:
        for row in targets.matching(calling.replicas(fleet, workload), workload):
            body = Restart(slot=row.slot)
            with calling.call(fleet, row.node, "restart", body) as stream:
                while stream.take() is not None:
                    pass
            terminal.tell(f"restarted {row.slot} on {row.node}")
