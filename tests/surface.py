"""Lists the public interface, one item per line; docs/compatibility.md describes it.

`tests/surface.txt` holds the lines of every release, and `python -m tests.surface` adds new ones.
A line is removed only together with a feature, and CHANGELOG.md then names it.
"""

import importlib
import inspect
import io
import pkgutil
import re
import typing
from collections.abc import Iterable, Iterator
from contextlib import redirect_stdout, suppress
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import Any

import click
import msgspec

import hub.settings
import node.settings
from edge import joinfile, manifest, topics
from edge.card.networkfile import Ethernet, NetworkFile, Wifi
from edge.errors import ManifestError
from edge.tools.ctl import main
from edge.tools.ctl.output import exits
from hub.api import openapi
from hub.api.routes import ROUTE_GROUPS
from node.containers import container_spec
from tests.support.replicas import HOST, a_replica

RELEASED = Path(__file__).with_suffix(".txt")
COMMON = (
    *("documents", "envelope", "errors", "joinfile", "manifest", "model", "names"),
    *("placement", "sealing", "tls", "topics", "trust", "rollout.shapes"),
)
"""Modules of `edge` that other programs may import."""
TYPES = (
    "edge.documents.voices.Door",
    "edge.documents.upgrades.Release",
    "edge.documents.upgrades.ReleaseBlob",
    "edge.documents.upgrades.UpgradePermit",
    "edge.documents.upgrades.UpgradeStatus",
    "edge.folders.FolderContents",
    "edge.manifest.drafts.BackupDraft",
    "edge.manifest.drafts.FileDraft",
    "edge.manifest.drafts.ImageMountDraft",
    "edge.manifest.drafts.LocalFolder",
    "edge.manifest.fields.Place",
    "edge.manifest.fields.Source",
    "edge.manifest.swarm.SwarmPlacement",
    "edge.model.folders.FolderArchive",
    "edge.model.folders.FolderEntry",
    "edge.model.backup_status.BackupRecord",
    "edge.model.backup_status.BackupStatus",
    "edge.model.backup_status.RestorePermit",
    "edge.model.handovers.Handover",
    "edge.model.handovers.ReleasedJob",
    "edge.model.handovers.RunAttempts",
    "edge.model.replication.CopyStatus",
    "edge.model.replication.DataStatus",
    "edge.model.replication.EpochStatus",
    "edge.model.replication.TailStatus",
    "edge.model.replication.TakeoverStatus",
    "edge.model.switches.LayoutStatus",
    "edge.model.switches.Switch",
    "edge.model.switches.Upcoming",
    "edge.rollout.strategies.StrategyName",
)
"""Types that those modules take or return but do not export, by released path."""
PACKAGES = ("edge", "hub", "netmesh", "node")
TABLES = {
    "": "zz = 1\n{}",
    "workload": "{}zz = 1",
    "workload.log": "{}log = {{ zz = 1 }}",
    "workload.health": "{}health = {{ zz = 1 }}",
    "workload.resources": "{}resources = {{ zz = 1 }}",
    "workload.security": "{}security = {{ zz = 1 }}",
    "rollout": "{}[rollout]\nzz = 1",
    "rollout.window": '{}[rollout]\nstrategy = "rolling"\nwindow = {{ zz = 1 }}',
}
"""Manifest table → a text with an unknown key, whose error lists the known keys."""
COMMAND = re.compile(r"^ {4}([a-z][a-z-]+)(?: |$)", re.MULTILINE)
OPTION = re.compile(r"(?<![\w-])--?[a-z][a-z-]*")
ARGUMENT = re.compile(r"^ {2}([a-z]+) {2,}", re.MULTILINE)
SMALLEST = 'name = "web"\n[workload.web]\nimage = "example.org/web:1"\n'


def lines() -> list[str]:
    """Return the sorted lines of the current interface."""
    items = {
        *_edgectl(main.cli, "edgectl"),
        *(f"edgectl ends with {each.value}: {each.name}" for each in exits.ExitCode),
        *_program("edge-hub", "hub.cli"),
        *_program("edge-node", "node.cli"),
        *_manifest(),
        *(f"join file: {each}" for each in joinfile.FIELDS),
        *_fields("network file", NetworkFile),
        *_fields("network file [ethernet]", Ethernet),
        *_fields("network file [[wifi]]", Wifi),
        *_fields("edge-hub setting", hub.settings.Settings),
        *_fields("edge-node setting", node.settings.Settings),
        *_http(),
        *_mqtt(),
        *_container(),
        *(line for each in python_names().items() for line in _python(*each)),
    }
    return sorted(items)


def _edgectl(command: click.Command, path: str) -> Iterator[str]:
    for each in command.params:
        for name in each.opts if isinstance(each, click.Option) else ():
            yield f"{path} {name}"
        if isinstance(each, click.Argument):
            metavar = each.make_metavar(click.Context(command))
            yield f"{path} {metavar}"
            if metavar in {"[FILE]", "[WORKLOAD]"}:  # still accepts the calls of a required one
                yield f"{path} {metavar.strip('[]')}"
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            inner = command.get_command(context, name)
            assert inner is not None
            yield f"{path} {name}"
            yield from _edgectl(inner, f"{path} {name}")


def _program(name: str, module: str) -> Iterator[str]:
    """Parse the help text; only documented options are part of the interface."""
    yield from (f"{name} {word}" for word in OPTION.findall(_help(module)))
    for command in COMMAND.findall(_help(module)):
        yield f"{name} {command}"
        help_text = _help(module, command)
        for word in (*OPTION.findall(help_text), *ARGUMENT.findall(help_text)):
            yield f"{name} {command} {word}"


def _help(module: str, *words: str) -> str:
    output = io.StringIO()
    with redirect_stdout(output), suppress(SystemExit):
        importlib.import_module(module).main([*words, "--help"])
    return output.getvalue()


def _manifest() -> Iterator[str]:
    for table, text in TABLES.items():
        try:
            manifest.parse(text.format(SMALLEST))
        except ManifestError as error:
            _, _, known = str(error).partition("known here are ")
            for key in known.split(", "):
                yield f"manifest [{table}] {key}"


def _fields(what: str, shape: type[Any]) -> Iterator[str]:
    return (f"{what}: {each.name}" for each in fields(shape))


def _http() -> Iterator[str]:
    described = openapi.openapi_document(ROUTE_GROUPS, "")
    schemas = described["components"]["schemas"]
    for path, verbs in described["paths"].items():
        for verb, what in verbs.items():
            ask = f"{verb.upper()} {path}"
            yield ask
            for each in what.get("parameters", ()):
                yield f"{ask} takes {each['name']}"
            for content in what["responses"]["200"].get("content", {}).values():
                shown = _schema(content["schema"], schemas)
                yield from (f"{ask} answers {each}" for each in shown)


def _schema(schema: dict[str, Any], schemas: dict[str, Any]) -> Iterator[str]:
    if "$ref" in schema:
        schema = schemas[schema["$ref"].rpartition("/")[2]]
    for name, inner in schema.get("properties", {}).items():
        yield name
        yield from (f"{name}.{each}" for each in _schema(inner, schemas))
    if "items" in schema:
        yield from (f"[].{each}" for each in _schema(schema["items"], schemas))
    for inner in schema.get("anyOf", ()):
        yield from _schema(inner, schemas)


def _mqtt() -> Iterator[str]:
    for name, build in inspect.getmembers(topics, inspect.isfunction):
        words = [each.upper() for each in inspect.signature(build).parameters]
        if name != "parse" and isinstance(topic := build(*words), str):
            yield f"topic {topic}"


def _container() -> Iterator[str]:
    spec = container_spec.build_podman_spec(a_replica(), HOST)
    yield from (f"container label {each}" for each in spec["labels"])
    yield from (f"container variable {each}" for each in spec["env"])


def python_names() -> dict[str, Any]:
    """Return every public Python object by its import path."""
    names = {path: pkgutil.resolve_name(path) for path in TYPES}
    for path in (f"edge.{name}" for name in COMMON):
        module = importlib.import_module(path)
        names |= {f"{path}.{name}": getattr(module, name) for name in _exports(module)}
    return names


def _exports(module: Any) -> Iterator[str]:
    """Yield the names in ``__all__``, or else those that the module defines."""
    if hasattr(module, "__all__"):
        names = module.__all__
        yield from (n for n in names if not inspect.ismodule(getattr(module, n)))
        return
    # A type alias or a compiled pattern reports another module, so look for the assignment.
    assigned = re.findall(r"^(\w+) = ", inspect.getsource(module), re.MULTILINE)
    for name, value in vars(module).items():
        home = getattr(value, "__module__", module.__name__)
        is_ours = name in assigned or home.startswith(module.__name__)
        if is_ours and not name.startswith("_") and not inspect.ismodule(value):
            yield name


def _python(path: str, value: Any) -> Iterator[str]:
    yield path
    is_record = inspect.isclass(value) and (
        issubclass(value, msgspec.Struct | tuple) or is_dataclass(value)
    )
    if inspect.isfunction(value) or is_record:
        parameters = inspect.signature(value).parameters.values()
        needed = [each.name for each in parameters if each.default is each.empty]
        yield f"{path} needs {', '.join(needed) or 'nothing'}"
        yield from (f"{path} takes {each.name}" for each in parameters)


def reachable_types(roots: Iterable[Any]) -> set[Any]:
    """Return our types that these objects take or return, at any depth."""
    pending, visited = list(roots), {}
    while pending:
        value = pending.pop()
        if id(value) not in visited:
            visited[id(value)] = value
            pending.extend(_referenced(value))
    return {
        value
        for value in visited.values()
        if _is_ours(value) and isinstance(value, type | typing.NewType)
    }


def _referenced(value: Any) -> Iterator[Any]:
    """Yield type arguments, annotations, base classes and public methods."""
    if isinstance(value, list):  # the parameters of a Callable
        yield from value
    elif isinstance(value, typing.TypeAliasType):
        yield value.__value__
    elif origin := typing.get_origin(value):
        yield from (origin, *typing.get_args(value))
    elif _is_ours(value) and inspect.isfunction(value):
        yield from typing.get_type_hints(value).values()
    elif _is_ours(value) and inspect.isclass(value):
        yield from (*typing.get_type_hints(value).values(), *value.__bases__)
        for name, member in vars(value).items():
            if not name.startswith("_") or name.endswith("__"):
                wrapped = (getattr(member, n, None) for n in ("fget", "func", "__func__"))
                yield from filter(inspect.isfunction, (member, *wrapped))
    elif _is_ours(value) and hasattr(value, "__wrapped__"):
        yield value.__wrapped__


def _is_ours(value: Any) -> bool:
    return str(getattr(value, "__module__", "")).partition(".")[0] in PACKAGES


if __name__ == "__main__":
    before = RELEASED.read_text().splitlines() if RELEASED.exists() else []
    RELEASED.write_text("\n".join(sorted({*before, *lines()})) + "\n")
