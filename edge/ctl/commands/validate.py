"""`edgectl validate` and `edgectl schema`: check manifests without a fleet."""

from pathlib import Path

import click

from edge.ctl.compose.selection import ComposeOptions
from edge.ctl.deploy import default_file
from edge.ctl.options import GlobalOptions, compose_options, global_options
from edge.ctl.output import terminal


@click.command()
@click.argument("file", type=click.Path(path_type=Path), required=False)
@compose_options
@global_options
def validate(opts: GlobalOptions, *, file: Path | None, compose: ComposeOptions) -> None:
    """Check the manifest or Compose file FILE, without a hub or a registry.

    FILE defaults to tutti.toml or the Compose file in the current folder. If FILE is a
    folder, check each file that `edgectl apply` would deploy.

    Use `edgectl plan` to also check images, secrets and placement.
    """
    from edge.ctl.apply import folder
    from edge.ctl.deploy import manifests

    file = file or default_file.find()
    if not file.is_dir():
        loaded = [manifests.load_manifest(file, compose)]
    elif compose != ComposeOptions():
        raise click.UsageError("--profile, --without and --on need a file, not a folder")
    else:
        content = folder.read_manifest_folder(file)
        loaded = [*content.manifests]
        for name in content.other_yaml:
            terminal.print_message(f"{name}: skipped, because it is not a Compose file")
    for each in loaded:
        manifests.check_size(each)
    results = [
        {"file": each.file, "name": each.name, "workloads": [w.name for w in each.workloads]}
        for each in loaded
    ]
    text = "\n".join(f"{each.file}: deployment {each.name} is valid" for each in loaded)
    opts.print_result(results if file.is_dir() else results[0], text)


@click.command()
@global_options
def schema(opts: GlobalOptions) -> None:
    """Print the JSON Schema of the manifest, for completion in editors.

    Save it with `edgectl schema > tutti.schema.json`, and start the manifest with the
    line `#:schema ./tutti.schema.json`.
    """
    from edge.manifest import json_schema

    terminal.print_data(opts.format_data(json_schema.manifest_schema()))
