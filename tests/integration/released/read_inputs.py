"""Reads files and parses command lines with whichever release is installed.

It takes a JSON list of command lines on standard input, and prints the result of each. Only
`edgectl validate` and `edgectl convert` are run; ``parse …`` runs nothing.
"""

import json
import sys
from itertools import count
from pathlib import Path
from unittest import mock

import click
import msgspec
from click.testing import CliRunner

from edge import manifest
from edge.ctl import main
from edge.ctl.output import toml
from hub import cli as hub_cli
from node import cli as node_cli

PARSERS = {"edge-hub": hub_cli.parser(), "edge-node": node_cli.parser()}


@mock.patch.object(click.Path, "convert", lambda _, path, *__: Path(Path(path).name))
@mock.patch.object(click.File, "convert", lambda _, path, *__: path)
@mock.patch("time.time", mock.Mock(return_value=1e9))
def parse(program: str, *words: str) -> dict[str, object]:
    """Return the value of each option and argument, including defaults. Files need not exist."""
    if program in PARSERS:
        return vars(PARSERS[program].parse_args(words))
    values = {}
    context = main.cli.make_context(program, list(words))
    while True:
        positions = count(1)
        for parameter in context.command.params:
            # An argument's name is internal: users know it by its position.
            label = next(positions) if isinstance(parameter, click.Argument) else parameter.opts[-1]
            values[f"{context.info_name} {label}"] = context.params.get(parameter.name)
        rest = [*context._protected_args, *context.args]  # noqa: SLF001 - click has no getter
        if not rest or not isinstance(context.command, click.Group):
            return values
        name, command, rest = context.command.resolve_command(context, rest)
        context = command.make_context(name, rest, parent=context)


def read(verb: str, *words: str) -> dict[str, object]:
    """Return a command's exit code and output, and the manifest with its defaults."""
    with CliRunner().isolation() as (stdout, *_):
        if verb == "parse":
            try:
                return {"code": 0, "values": parse(*words)}
            except (click.ClickException, click.exceptions.Exit) as error:
                return {"code": error.exit_code}
            except SystemExit as error:
                return {"code": error.code}
        arguments = [verb, *words, "-o", "json"]
        code = main.run(lambda: main.cli.main(arguments, "edgectl", standalone_mode=False))
        sys.stdout.flush()
        result = {"code": code, "output": json.loads(stdout.getvalue() or "null")}
    if code == 0 and verb == "convert":
        result["manifest"] = manifest.parse(toml.format_manifest(result["output"]), file="f")
    elif code == 0 and words[0].endswith(".toml"):
        result["manifest"] = manifest.parse(Path(words[0]).read_text(), file="f")
    return result


def to_plain(value: object) -> object:
    """Unlike msgspec's encoder, keep the fields that have their default."""
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    if fields := getattr(value, "__dataclass_fields__", None):
        return {name: getattr(value, name) for name in fields if name not in {"source", "place"}}
    if callable(value):
        return None
    return sorted(value) if isinstance(value, set | frozenset) else str(value)


if __name__ == "__main__":
    results = [read(*words) for words in json.load(sys.stdin)]
    json.dump(results, sys.stdout, default=to_plain, skipkeys=True)
