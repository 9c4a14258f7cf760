"""`edgectl apply`, `pin` and `show`: folders of manifests, to and from the fleet."""

import shlex
from pathlib import Path

import click

from edge import files
from edge.ctl.apply import applying, promoting, written
from edge.ctl.apply.folder import read
from edge.ctl.commands.plan import EXIT_CODE, ended, tested
from edge.ctl.deploy import data_warnings, delivery, evictions
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.hub import paths
from edge.ctl.options import DEPLOYMENTS, DURATION, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import not_found
from edge.errors import ConfigError


@click.command()
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--prune", is_flag=True, help="End what the folder has no more.")
@click.option("--adopt", is_flag=True, help="Also change what is of another set.")
@click.option("--timeout", type=DURATION, help="How long to watch each deployment.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option("--allow-unplaced", is_flag=True, help="Be content with what has room.")
@EXIT_CODE
@shared
def apply(  # noqa: PLR0913 - its options
    chosen: Chosen,
    *,
    folder: Path,
    prune: bool,
    adopt: bool,
    timeout: float | None,
    yes: bool,
    allow_unplaced: bool,
    is_test: bool,
) -> None:
    """Sign every manifest of FOLDER that says something new, and watch them.

    All files are checked before the first is signed. fleet.toml among them gives
    devices their labels and sites their voters. With --prune, deployments that an
    earlier apply of the same set signed end when the folder has them no more.
    """
    found = read(folder)
    with tested(is_test=is_test), open_fleet(chosen.context) as opened:
        opened.ask_ahead(*paths.planning(opened.trust.version))
        change = applying.compare(opened, found, is_pruned=prune, is_yes=yes)
        terminal.tell_lines(applying.table(change))
        fleet = opened.context.fleet
        if not adopt and (why := applying.foreign(change, found)):
            raise ConfigError(f"cannot apply {folder} to fleet {fleet!r}: {why}")
        for each in change.new:
            delivery.refuse_hopeless(each, allow_unplaced=allow_unplaced)
            advice = "choose with `require` under x-edge"
            delivery.refuse_unchosen(each, is_yes=yes, advice=advice)
            if warning := data_warnings.replaced_project(each.before, each.deployment):
                terminal.tell(warning)
            for warning in each.plan.warnings:
                terminal.tell(f"warning: {each.plan.name}: {warning}")
        for warning in evictions.by_labels(opened, change.nodes):
            terminal.tell(f"warning: {warning}")
        applying.confirm(change, fleet, is_yes=yes)
        applying.hand_in(opened, change, timeout)
        applying.follow(opened, change.new, timeout, is_patient=allow_unplaced)
    ended(is_test=is_test, is_changed=bool(change.count))


@click.command()
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False))
@shared
def pin(chosen: Chosen, folder: Path) -> None:
    """Write the digests that work in staging to images.lock in FOLDER.

    Staging is the folder that images_from names in fleet.toml, and --context is its
    fleet. Nothing is signed: `edgectl apply FOLDER` does that.
    """
    with open_fleet(chosen.context) as opened:
        found = promoting.pin(opened, folder)
    listed = tables.table(("IMAGE", "DIGEST"), sorted(found.items()))
    terminal.show(chosen.data(found) if chosen.is_json else listed)
    terminal.tell(f"`edgectl apply {shlex.quote(str(folder))}` runs these")


@click.command("show")
@click.argument("name", shell_complete=DEPLOYMENTS)
@click.option(
    "--into",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write it and its files into a folder.",
)
@shared
def show(chosen: Chosen, name: str, into: Path | None) -> None:
    """Print the manifest of deployment NAME as it is signed now."""
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch("deployment/")
        opened.warn()
        found = opened.ledger.deployments.get(name)
    if found is None:
        problem = f"cannot show {name!r}: there is no such deployment"
        raise not_found(f"{problem}; see `edgectl get deployments`")
    made = written.manifest(found)
    if into is None:
        terminal.show(made.text.rstrip())
        for each in made.files:
            terminal.tell(f"with --into FOLDER it comes with {each}")
        return
    into.mkdir(parents=True, exist_ok=True)
    for file, text in {f"{name}.toml": made.text, **made.files}.items():
        files.create(into / file, text.encode())
        terminal.tell(f"{into / file}")
