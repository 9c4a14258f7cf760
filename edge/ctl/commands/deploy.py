"""`edgectl deploy` and `edgectl delete`.

Each step imports its modules when it starts, so that the deployment reaches the hub as
early as possible.
"""

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from edge.ctl.fleet import early
from edge.ctl.hub import paths
from edge.ctl.options import DEPLOYMENTS, DURATION, Chosen, picked, shared
from edge.ctl.output import terminal

if TYPE_CHECKING:
    from edge.compose.picking import Picked


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--timeout",
    type=DURATION,
    help="How long to watch (default: 120s, or the whole rollout).",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--allow-unplaced",
    is_flag=True,
    help="Succeed even if some replicas cannot be scheduled.",
)
@picked
@shared
def deploy(  # noqa: PLR0913 - its options
    chosen: Chosen,
    *,
    file: Path,
    picked: "Picked",
    timeout: float | None,
    yes: bool,
    allow_unplaced: bool,
) -> None:
    """Deploy FILE, and watch until every replica is healthy.

    FILE is a manifest or a Compose file.

    Exit codes: 0 if all replicas are healthy, or a blue-green rollout is ready to
    promote; 6 if a replica failed or cannot be scheduled, or the rollout was rolled
    back or paused; 7 on timeout (the rollout continues); 8 if someone else deployed in
    the meantime.
    """
    begun = early.begin_deploy(chosen.context)
    from edge.ctl.fleet.fleet import open_fleet

    with open_fleet(chosen.context) as opened:
        opened.ask_ahead(*paths.planning(opened.trust.version), begun=begun)
        from edge.ctl.deploy import delivery, manifests

        if file.is_file() and file.with_name("fleet.toml").is_file():
            from edge.ctl.apply import folder

            folder.refuse_alone(file, opened.context.fleet)
        draft = manifests.drafted(opened, file, picked, is_dry=False, is_yes=yes)
        for note in draft.plan.secrets:
            terminal.tell(note)
        delivery.refuse_hopeless(draft, allow_unplaced=allow_unplaced)
        delivery.refuse_unchosen(draft, is_yes=yes, advice="choose one with --on NODE")
        delivery.confirm(draft, is_yes=yes)
        delivery.hand_in(opened, draft)
        deployment = draft.deployment
        from edge.ctl.deploy import watch

        status = watch.until_there(
            opened, deployment, timeout, allow_unplaced=allow_unplaced
        )
    if chosen.is_json:
        from edge.ctl.output import tables

        rows = [tables.replica(row) for row in status.replicas]
        result = {
            "name": deployment.name,
            "version": deployment.version,
            "replicas": rows,
        }
        terminal.show(chosen.data(result))


@click.command()
@click.argument("name", shell_complete=DEPLOYMENTS)
@click.option("--timeout", type=DURATION, default=120.0, help="How long to watch.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@shared
def delete(chosen: Chosen, name: str, *, timeout: float, yes: bool) -> None:
    """Delete deployment NAME, and watch until all its replicas are gone.

    On a terminal, it shows the effects and asks for confirmation first.
    """
    from edge.ctl.deploy import calls, watch
    from edge.ctl.fleet.fleet import open_fleet
    from edge.ctl.output.exits import not_found
    from edge.ctl.rollout import draining

    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch("deployment/")
        opened.warn()
        deployments = opened.ledger.deployments
        before = deployments.get(name)
        if before is None:
            problem = f"cannot delete {name!r}: there is no such deployment"
            raise not_found(f"{problem}; see `edgectl get deployments`")
        effects = draining.ending(before, opened.hub.replicas(name))
        for line in (*effects, *calls.ending(deployments, name)):
            terminal.tell(f"  {line}")
        if not yes and sys.stdin.isatty():
            click.confirm(f"Delete {name}?", abort=True, err=True)
        tombstone = opened.end_of(name)
        opened.submit(tombstone)
        watch.until_gone(opened.hub, name, tombstone.version, timeout)
    terminal.tell(f"{name}: deleted")
