"""Converts a whole Compose project: selects its services and translates each."""

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from errno import EFBIG

import msgspec

from edge import text_utils
from edge.ctl.compose import diagnostics, merging, sealing
from edge.ctl.compose.document import interpolation, yaml_parser
from edge.ctl.compose.document.nodes import MapNode, ScalarNode, YamlCursor
from edge.ctl.compose.models import (
    ComposeProject,
    ComposeService,
    InlineConfig,
    ManifestField,
    ProjectFiles,
    SecretSource,
    Translation,
    VolumeMapping,
    build_workload_table,
)
from edge.ctl.compose.selection import DEFAULT_COMPOSE_OPTIONS, NODE_LABEL, ComposeOptions
from edge.ctl.compose.service import (
    configs,
    environment,
    keys,
    limits,
    network,
    passwords,
    process,
    storage,
    syntax,
)
from edge.errors import ManifestError
from edge.manifest.line_numbers import KeyPath

SERVICES_MAX = 64  # the limit on workloads in a manifest
MAX_SCANNED_YAML_NODES = 10_000  # per key, when searching for references to other services
TUTTI_EXTENSION_KEY = "x-edge"
KEYS_WRITTEN_FIRST = ("image", "replicas", "every", "failover", "require")
"""The workload keys that come first in the converted manifest."""
ENV_FILE = ".env"
TOP_LEVEL_KEYS = frozenset({"include", "models", "name", "version", *merging.TOP_LEVEL_SECTIONS})
TRANSLATORS: tuple[Callable[[ComposeService], Iterator[Translation]], ...] = (
    process.translate_process_settings,
    environment.translate_environment,
    network.translate_ports_and_network,
    storage.translate_mounts,
    configs.translate_configs_and_secrets,
    limits.translate_limits_and_devices,
    keys.check_and_list_ignored_keys,
)
_HOST_PORT = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]*):(\d{2,5})(?![\d.:])", re.ASCII)


class ConversionRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The file name and options for converting a Compose file to a manifest."""

    file: str
    """The Compose file's path; other files are resolved relative to it."""
    name: str = ""
    """The deployment name to use if the file has no `name`."""
    environment: Mapping[str, str] = {}
    """The process environment, which overrides the ``.env`` file."""
    options: ComposeOptions = DEFAULT_COMPOSE_OPTIONS


class ConversionResult(msgspec.Struct, frozen=True, kw_only=True):
    """The manifest converted from a Compose file, with notices for the user."""

    content: dict[str, object]
    origins: Mapping[KeyPath, YamlCursor]
    """Key path in the manifest → its source in the Compose file."""
    notices: tuple[str, ...]
    secrets: tuple[SecretSource, ...]
    files: Mapping[str, str]
    """Inline configs that must be written next to the manifest, by file name."""

    def map_error_to_compose_line(self, error: ManifestError) -> ManifestError:
        """Return a manifest error with its position changed to the Compose file."""
        steps = _parse_path(error.path)
        for length in range(len(steps), 0, -1):
            if (origin := self.origins.get(steps[:length])) is not None:
                return origin.error(error.problem)
        return error


def convert_project(text: str, request: ConversionRequest, files: ProjectFiles) -> ConversionResult:
    """Convert a Compose file; raise one `ManifestError` that lists all errors."""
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
    project = ComposeProject(
        name=_name(top, request),
        folder=folder,
        workloads=_workload_names(services),
        volumes=_section(top, "volumes"),
        secrets=_section(top, "secrets"),
        configs=_section(top, "configs"),
        referenced_ports=_referenced_ports(services),
        writable_folders=storage.writable_bind_mount_folders(services),
        link_aliases=_link_aliases(services),
        awaited_jobs=_awaited_jobs(services),
        node=request.options.node,
        extension=_top_level_extension(top),
        variables=values,
        files=files,
    )
    return _convert_services(project, services)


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


def _workload_names(services: Mapping[str, YamlCursor]) -> dict[str, str]:
    names: dict[str, str] = {}
    for name, at in services.items():
        workload = syntax.to_manifest_name(name)
        if not workload or workload in names.values():
            raise at.error(f"workload name {workload!r} is empty or taken: rename this service")
        names[name] = workload
    return names


def _section(top: YamlCursor, key: str) -> dict[str, YamlCursor]:
    at = top.get(key)
    return {} if at is None else at.mapping_entries(max_entries=yaml_parser.MAX_MERGED_ENTRIES)


def _texts(services: Mapping[str, YamlCursor], wanted: Iterable[str]) -> Iterator[str]:
    for at in services.values():
        for key, each in at.mapping_entries().items():
            if key in wanted:
                nodes = (cursor.node for cursor in each.walk_descendants(MAX_SCANNED_YAML_NODES))
                yield from (node.text for node in nodes if isinstance(node, ScalarNode))


def _referenced_ports(services: Mapping[str, YamlCursor]) -> dict[str, frozenset[int]]:
    """Return the ``host:port`` references in environments and commands, by host."""
    referenced: dict[str, set[int]] = {}
    for text in _texts(services, ("environment", "command", "entrypoint")):
        for name, port in _HOST_PORT.findall(text):
            if 1 <= int(port) < 2**16:
                referenced.setdefault(name, set()).add(int(port))
    return {name: frozenset(ports) for name, ports in referenced.items()}


def _link_aliases(services: Mapping[str, YamlCursor]) -> dict[str, dict[str, YamlCursor]]:
    aliases: dict[str, dict[str, YamlCursor]] = {}
    for at in services.values():
        links = at.get("links")
        for link in links.items() if links is not None else ():
            name, _, alias = link.text().partition(":")
            if alias:
                aliases.setdefault(name, {})[alias] = link
    return aliases


def _awaited_jobs(services: Mapping[str, YamlCursor]) -> frozenset[str]:
    """Return the services whose successful completion other services wait for."""
    names = set()
    for at in services.values():
        needs = at.get("depends_on")
        for name, need in needs.mapping_entries().items() if needs and needs.is_map else ():
            condition = need.get("condition") if need.is_map else None
            if condition and condition.text() == "service_completed_successfully":
                names.add(name)
    return frozenset(names)


def _convert_services(
    project: ComposeProject, services: Mapping[str, YamlCursor]
) -> ConversionResult:
    """Translate every service; report all errors at once."""
    problems = list(diagnostics.unset_variable_errors(services))
    outcomes: dict[str, list[Translation]] = {}
    for name, at in services.items():
        outcomes[project.workloads[name]], errors = _translate(name, at, project)
        problems += errors
    outcomes = passwords.disambiguate_secret_names(outcomes)
    outcomes = sealing.move_credentials_to_secrets(outcomes, project)
    tagged = [(name, item) for name, own in outcomes.items() for item in own]
    secrets = [item for _, item in tagged if isinstance(item, SecretSource)]
    tagged += ((project.workloads[name], e) for name, e in storage.nested_mount_notices(services))
    problems += diagnostics.volume_name_errors(e for _, e in tagged if isinstance(e, VolumeMapping))
    if problems:
        raise diagnostics.combine_errors(problems)
    tables: dict[str, dict[str, object]] = {}
    places: dict[KeyPath, YamlCursor] = {}
    for at, (workload, own) in zip(services.values(), outcomes.items(), strict=True):
        table, origins = build_workload_table(e for e in own if isinstance(e, ManifestField))
        tables[workload] = {k: table[k] for k in (*KEYS_WRITTEN_FIRST, *table) if k in table}
        places[("workload", workload)] = at
        places |= {("workload", workload, *path): e for path, e in origins.items()}
    head: dict[str, object] = {"name": project.name}
    if len(tables) > 1:  # they share folders, and wait for each other
        head["together"] = len({_colocation_key(item) for item in tables.values()}) == 1
    head |= project.extension
    for item in tables.values() if not head.get("together") else ():
        item.pop("needs", None)
    is_split = len(tables) > 1 and not head["together"] and "together" not in project.extension
    notices = [*diagnostics.format_notices(tagged)]
    notices += [diagnostics.NOT_COLOCATED_NOTICE] if is_split else []
    return ConversionResult(
        content={**head, "workload": tables},
        origins=places,
        notices=(*notices, *diagnostics.ignored_variable_notices(project.variables)),
        secrets=tuple(secrets),
        files=_inline_files([item for _, item in tagged]),
    )


def _inline_files(outcomes: Sequence[Translation]) -> dict[str, str]:
    """Return the texts of the inline configs that were not turned into secrets."""
    used = [e.value for e in outcomes if isinstance(e, ManifestField) and e.path[0] == "files"]
    inline = (each for each in outcomes if isinstance(each, InlineConfig))
    return {each.name: each.text for each in inline if each.name in used}


def _translate(
    name: str, at: YamlCursor, project: ComposeProject
) -> tuple[list[Translation], list[ManifestError]]:
    """Translate one Compose service; return its manifest settings and notices, and its errors."""
    fields = {key: each for key, each in at.mapping_entries().items() if not each.is_empty}
    service = ComposeService(name=name, at=at, fields=fields, project=project)
    outcomes: list[Translation] = []
    errors = []
    for translator in (*TRANSLATORS, _translate_extension):
        try:
            outcomes += translator(service)
        except ManifestError as error:
            errors.append(error)
    return outcomes, errors


def _top_level_extension(top: YamlCursor) -> dict[str, object]:
    """Return the manifest fields in the top-level ``x-edge``."""
    at = top.get(TUTTI_EXTENSION_KEY)
    return {} if at is None else {k: e.to_python() for k, e in at.mapping_entries().items()}


def _colocation_key(table: Mapping[str, object]) -> str:
    """Return a workload's replica and failover settings, which must match to share a device."""
    return repr([table.get(key) for key in ("replicas", "every", "failover", "rejoin")])


def _translate_extension(service: ComposeService) -> Iterator[Translation]:
    """Yield a service's default placement, and the manifest fields in ``x-edge``."""
    yield ManifestField(("failover",), "none", service.at)
    if service.project.node:
        yield ManifestField(("require", NODE_LABEL), service.project.node, service.at)
    at = service.fields.get(TUTTI_EXTENSION_KEY)
    for key, value in at.mapping_entries().items() if at is not None else ():
        if value.is_map:
            for name, nested in value.mapping_entries().items():
                yield ManifestField((key, name), nested.to_python(), nested)
        else:
            yield ManifestField((key,), value.to_python(), value)


def _parse_path(path: str) -> KeyPath:
    """Split the dotted key path of an error into its components."""
    matches = re.findall(r'\[(\d+)\]|"((?:\\.|[^"\\])*)"|([A-Za-z0-9_-]+)', path)
    return tuple(int(at) if at else quoted or key for at, quoted, key in matches)
