"""`edgectl restart`: restarts containers one at a time."""

import click

from edge.tools.ctl.actions import replicas
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options, site_option


@click.command()
@click.argument("workload", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@site_option
@click.option(
    "--recreate",
    is_flag=True,
    help="Replace each container with a new one. Deletes files outside its volumes.",
)
@global_options
def restart(opts: GlobalOptions, workload: str, site: str, *, recreate: bool) -> None:
    """Restart the containers of WORKLOAD, one at a time.

    WORKLOAD is a deployment (web), a workload (web/nginx) or a replica (web/nginx.2).
    Waits until each replica is healthy, and stops with exit code 1 at one that keeps failing.
    Replicas on offline devices are skipped, and the exit code is then 5.
    With --site alone, restarts all services at that site. A deployment's or site's jobs are
    skipped; start those with `edgectl run`.
    """
    if not (workload or site):
        raise click.UsageError("name a workload, or a site with --site")
    with open_fleet(opts.context) as fleet:
        rows = replicas.prepare_restart(fleet, workload, site, recreate=recreate)
        replicas.restart_replicas(fleet, rows, recreate=recreate)
