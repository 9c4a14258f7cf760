"""`edgectl deploy` and `delete`: from a manifest to replicas that run.

What a step needs is imported when it begins: the sooner the hub has the deployment, the
sooner it runs.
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
@click.option("--timeout", type=DURATION, help="How long to watch; 120s, or a rollout.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option("--allow-unplaced", is_flag=True, help="Be content with what has room.")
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
    """Sign FILE, hand it in, and watch until every replica works.

    FILE is a manifest or a Compose file.

    Ends with 0 when all are healthy, or the new set of a blue-green rollout waits for
    its promote; 6 when one failed or found no place, or the rollout was taken back or
    stands still, 7 when the time is up (it goes on), 8 when someone else deployed
    meanwhile.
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
        for each in draft.plan.secrets:
            terminal.tell(f"  {each}")
        delivery.refuse_hopeless(draft, allow_unplaced=allow_unplaced)
        delivery.refuse_unchosen(draft, is_yes=yes, advice="choose with --on NODE")
        delivery.confirm(draft, is_yes=yes)
        delivery.hand_in(opened, draft)
        made = draft.deployment
        from edge.ctl.deploy import watch

        status = watch.until_there(opened, made, timeout, allow_unplaced=allow_unplaced)
    if chosen.is_json:
        from edge.ctl.output import tables

        rows = [tables.replica(row) for row in status.replicas]
        shown = {"name": made.name, "version": made.version, "replicas": rows}
        terminal.show(chosen.data(shown))


@click.command()
@click.argument("name", shell_complete=DEPLOYMENTS)
@click.option("--timeout", type=DURATION, default=120.0, help="How long to watch.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@shared
def delete(chosen: Chosen, name: str, *, timeout: float, yes: bool) -> None:
    """End deployment NAME, and watch until none of it is left.

    A person at a terminal is told what that means, and asked.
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
        ends = draining.ending(before, opened.hub.replicas(name))
        for each in (*ends, *calls.ending(deployments, name)):
            terminal.tell(f"  {each}")
        if not yes and sys.stdin.isatty():
            click.confirm(f"Delete {name}?", abort=True, err=True)
        end = opened.end_of(name)
        opened.submit(end)
        watch.until_gone(opened.hub, name, end.version, timeout)
    terminal.tell(f"{name} is gone")
