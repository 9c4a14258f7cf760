"""`edgectl convert`: converts a Compose file into a manifest."""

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
    """Convert the Compose file FILE and print the manifest.

    Ignored keys and differences in behaviour are reported on stderr. No fleet is
    needed.
    """
    result = manifests.converted(file, picked)
    if chosen.is_json:
        terminal.show(chosen.data(result.content))
    else:
        terminal.show(toml.manifest(result.content).rstrip())
    for notice in result.remarks:
        terminal.tell(notice)
    for entry in {notice.name: notice for notice in result.secrets}.values():
        secret = f"{result.content['name']}/{entry.name}"
        source = shlex.quote(str(entry.file or "-"))
        command = f"edgectl secret set {secret} --from-file {source}"
        terminal.tell(f"the manifest needs the secret {secret}; run: {command}")
    for name in result.files:
        terminal.tell(f"save the content of config {name} as the file {name}")
