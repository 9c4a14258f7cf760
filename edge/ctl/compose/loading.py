"""Loads a Compose project: reads its files and variables, and selects its services."""

import posixpath
from collections.abc import Mapping
from errno import EFBIG

import msgspec

from edge import text_utils
from edge.ctl.compose import merging
from edge.ctl.compose.document import interpolation, yaml_parser
from edge.ctl.compose.document.nodes import MapNode, YamlCursor
from edge.ctl.compose.models import ProjectFiles
from edge.ctl.compose.selection import DEFAULT_COMPOSE_OPTIONS, ComposeOptions
from edge.ctl.compose.service import keys, syntax
from edge.errors import ManifestError

SERVICES_MAX = 64  # the limit on workloads in a manifest
ENV_FILE = ".env"
TOP_LEVEL_KEYS = frozenset({"include", "models", "name", "version", *merging.TOP_LEVEL_SECTIONS})


class ConversionRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The file name and options for converting a Compose file to a manifest."""

    file: str
    """The Compose file's path; other files are resolved relative to it."""
    name: str = ""
    """The deployment name to use if the file has no `name`."""
    environment: Mapping[str, str] = {}
    """The process environment, which overrides the ``.env`` file."""
    options: ComposeOptions = DEFAULT_COMPOSE_OPTIONS


class LoadedProject(msgspec.Struct, frozen=True, kw_only=True):
    """A Compose project after interpolation and merging."""

    name: str
    top: YamlCursor
    services: Mapping[str, YamlCursor]
    """The selected services, each with its ``extends`` resolved."""
    variables: Mapping[str, str]


def load_project(text: str, request: ConversionRequest, files: ProjectFiles) -> LoadedProject:
    """Load the project whose main Compose file contains ``text``."""
    folder = posixpath.dirname(request.file)
    values = {**_read_env_file(folder, request, files), **request.environment}

    def load(name: str, at: YamlCursor) -> MapNode:
        try:
            return _root(text_utils.decode_text(files.read(name)), name, values)
        except (OSError, ValueError) as error:
            why = getattr(error, "strerror", None) or error
            raise at.error(f"cannot read {name}: {why}") from error

    root = merging.resolve_includes(_root(text, request.file, values), load)
    top = YamlCursor(node=root)
    services = _select_services(top, request, load)
    return LoadedProject(name=_name(top, request), top=top, services=services, variables=values)


def _root(text: str, file: str, values: Mapping[str, str]) -> MapNode:
    root = yaml_parser.parse_yaml(text, file)
    if not isinstance(root, MapNode):
        problem = "cannot read this as a Compose file: write `services:` at the top"
        raise ManifestError(problem, file=file, line=root.line)
    interpolated = interpolation.interpolate_tree(root, values)
    assert isinstance(interpolated, MapNode)  # noqa: S101 - interpolation keeps the type
    return interpolated


def _read_env_file(folder: str, request: ConversionRequest, files: ProjectFiles) -> dict[str, str]:
    """Return the variables of the ``.env`` file, if there is one."""
    name = posixpath.join(folder, ENV_FILE)
    try:
        text = text_utils.decode_text(files.read(name))
    except OSError as error:
        if error.errno != EFBIG:  # missing, or a folder such as a Python venv
            return {}
        raise ManifestError(f"cannot read this file: {error.strerror}", file=name) from error
    except ValueError as error:
        raise ManifestError(f"cannot read this file: {error}", file=name) from error
    entries = interpolation.parse_env_file(text, name, request.environment)
    return {key: value for key, value in entries.items() if value is not None}


def _name(top: YamlCursor, request: ConversionRequest) -> str:
    """Return the deployment name: the Compose file's `name`, or else its file or folder name."""
    explicit = top.get("name")
    name = syntax.to_manifest_name(explicit.text() if explicit is not None else request.name)
    if not name:
        problem = "cannot deploy without a name: write `name: …` at the top"
        raise ManifestError(f"{problem}, in Latin letters or digits", file=request.file)
    return name


def _select_services(
    top: YamlCursor, request: ConversionRequest, load: merging.ComposeLoader
) -> dict[str, YamlCursor]:
    """Return the selected services, each with its ``extends`` resolved."""
    fields = top.mapping_entries()
    for key, at in fields.items():
        if key not in TOP_LEVEL_KEYS and not key.startswith("x-"):
            if at.is_map and at.get("image") is not None:
                raise at.error("cannot run a top-level service: write it under `services:`")
            raise keys.unsupported_key_error(key, at, {}, TOP_LEVEL_KEYS)
    section = top.get("services")
    if section is None:
        raise top.error("cannot find a service: write `services:` at the top")
    declared = section.mapping_entries(max_entries=yaml_parser.MAX_MERGED_ENTRIES)
    unknown = sorted(request.options.without - declared.keys())
    if unknown:
        known = ", ".join(sorted(declared))
        problem = f"cannot exclude {unknown[0]!r}: there is no such service"
        raise section.error(f"{problem}; the services are {known}")
    wanted = [name for name in declared if name not in request.options.without]
    services = {name: merging.resolve_extends(declared, name, load) for name in wanted}
    chosen = {name: at for name, at in services.items() if _is_enabled(at, request)}
    if not chosen:
        raise section.error("no service is enabled: select a profile with --profile")
    if len(chosen) > SERVICES_MAX:
        raise section.error(f"cannot deploy {len(chosen)} services: at most {SERVICES_MAX}")
    return chosen


def _is_enabled(at: YamlCursor, request: ConversionRequest) -> bool:
    """Return whether the active profiles enable a service."""
    profiles = at.get("profiles")
    if profiles is None:
        return True
    return bool(request.options.profiles & {each.text() for each in profiles.as_list()})
