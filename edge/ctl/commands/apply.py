"""`edgectl apply`, `pin` and `show`: apply, pin and export folders of manifests."""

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
@click.option("--prune", is_flag=True, help="Delete deployments not in FOLDER.")
@click.option("--adopt", is_flag=True, help="Take over another set's deployments.")
@click.option("--timeout", type=DURATION, help="How long to watch each deployment.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--allow-unplaced",
    is_flag=True,
    help="Succeed even if some replicas cannot be scheduled.",
)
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
    """Deploy every changed manifest in FOLDER, and watch the rollouts.

    All files are validated before anything is signed. A fleet.toml in FOLDER sets
    device labels and site voters. With --prune, deployments of the same set that are no
    longer in FOLDER are deleted.
    """
    manifest_folder = read(folder)
    with tested(is_test=is_test), open_fleet(chosen.context) as opened:
        opened.ask_ahead(*paths.planning(opened.trust.version))
        change = applying.compare(opened, manifest_folder, is_pruned=prune, is_yes=yes)
        terminal.tell_lines(applying.table(change))
        fleet = opened.context.fleet
        if not adopt and (why := applying.foreign(change, manifest_folder)):
            raise ConfigError(f"cannot apply {folder} to fleet {fleet!r}: {why}")
        for draft in change.new:
            delivery.refuse_hopeless(draft, allow_unplaced=allow_unplaced)
            advice = "choose a device with `require` under x-edge"
            delivery.refuse_unchosen(draft, is_yes=yes, advice=advice)
            if warning := data_warnings.replaced_project(
                draft.before, draft.deployment
            ):
                terminal.tell(warning)
            for warning in draft.plan.warnings:
                terminal.tell(f"warning: {draft.plan.name}: {warning}")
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
    """Pin FOLDER's images to the digests that are healthy in staging.

    The digests are written to images.lock. Staging is the folder that images_from names
    in fleet.toml, and --context selects its fleet. Nothing is deployed until you run
    `edgectl apply FOLDER`.
    """
    with open_fleet(chosen.context) as opened:
        digests = promoting.pin(opened, folder)
    listed = tables.table(("IMAGE", "DIGEST"), sorted(digests.items()))
    terminal.show(chosen.data(digests) if chosen.is_json else listed)
    terminal.tell(f"to deploy these, run `edgectl apply {shlex.quote(str(folder))}`")


@click.command("show")
@click.argument("name", shell_complete=DEPLOYMENTS)
@click.option(
    "--into",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the manifest and its files to this folder.",
)
@shared
def show(chosen: Chosen, name: str, into: Path | None) -> None:
    """Print the current manifest of deployment NAME."""
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch("deployment/")
        opened.warn()
        deployment = opened.ledger.deployments.get(name)
    if deployment is None:
        problem = f"cannot show {name!r}: there is no such deployment"
        raise not_found(f"{problem}; see `edgectl get deployments`")
    exported = written.manifest(deployment)
    if into is None:
        terminal.show(exported.text.rstrip())
        for file_name in exported.files:
            terminal.tell(f"note: use --into FOLDER to also get the file {file_name}")
        return
    into.mkdir(parents=True, exist_ok=True)
    for file, text in {f"{name}.toml": exported.text, **exported.files}.items():
        files.create(into / file, text.encode())
        terminal.tell(f"{into / file}")
