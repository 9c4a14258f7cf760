"""`edgectl convert`: the manifest for a Compose file, to keep and to change."""

import shlex
from pathlib import Path

import click

from edge.compose.picking import Picked
from edge.ctl.deploy import manifests
from edge.ctl.options import Chosen, picked, shared
from edge.ctl.output import terminal, toml


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@picked
@shared
def convert(chosen: Chosen, *, file: Path, picked: Picked) -> None:
    """Print the manifest for the Compose file FILE.

    What is left out of it, and what is otherwise than before, is said on stderr. No
    fleet is needed.
    """
    found = manifests.converted(file, picked)
    if chosen.is_json:
        terminal.show(chosen.data(found.content))
    else:
        terminal.show(toml.manifest(found.content).rstrip())
    for each in found.remarks:
        terminal.tell(each)
    for one in {each.name: each for each in found.secrets}.values():
        secret = f"{found.content['name']}/{one.name}"
        source = shlex.quote(str(one.file or "-"))
        said = f"edgectl secret set {secret} --from-file {source}"
        terminal.tell(f"set the secret {secret}, which the manifest names: {said}")
    for name in found.files:
        terminal.tell(f"put the text of the config {name} into the file {name}")
