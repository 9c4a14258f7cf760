"""`edgectl restart`: restarts containers, one replica of each workload at a time."""

import click

from edge.tools.ctl.actions import replicas, restarts
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options, site_option

DEFAULT_PARALLEL = 8
"""Enough to keep Podman busy, since each restart spends a second or more waiting for health."""
PARALLEL_MAX = 16
"""Half of the remote calls that a device serves at once."""


@click.command()
@click.argument("workload", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@site_option
@click.option(
    "--recreate",
    is_flag=True,
    help="Replace each container with a new one. Deletes files outside its volumes.",
)
@click.option(
    "--parallel",
    type=click.IntRange(1, PARALLEL_MAX),
    default=DEFAULT_PARALLEL,
    metavar="N",
    help=f"How many workloads restart at once (default: {DEFAULT_PARALLEL}).",
)
@global_options
def restart(
    opts: GlobalOptions, workload: str, site: str, *, recreate: bool, parallel: int
) -> None:
    """Restart the containers of WORKLOAD.

    WORKLOAD is a deployment (web), a workload (web/nginx) or a replica (web/nginx.2).
    The replicas of a workload restart one at a time, after the workloads that it needs.
    Independent workloads restart in parallel.
    Waits until each replica is healthy, and stops with exit code 1 at one that keeps failing.
    Replicas on offline devices are skipped, and the exit code is then 5.
    With --site alone, restarts all services at that site. A deployment's or site's jobs are
    skipped; start those with `edgectl run`.
    """
    if not (workload or site):
        raise click.UsageError("name a workload, or a site with --site")
    with open_fleet(opts.context) as fleet:
        rows = replicas.prepare_restart(fleet, workload, site, recreate=recreate)
        restarts.restart_replicas(fleet, rows, recreate=recreate, parallel=parallel)
