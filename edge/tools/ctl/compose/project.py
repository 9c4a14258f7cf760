"""Assembles a manifest from a loaded Compose project, by translating each service."""

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain

import msgspec

from edge.errors import ManifestError
from edge.manifest import user_texts
from edge.manifest.drafts import LocalFolder
from edge.manifest.line_numbers import KeyPath
from edge.manifest.swarm import SwarmPlacement
from edge.tools.ctl.compose import (
    advice,
    backup_exclusions,
    diagnostics,
    extension,
    merged_project,
    mistakes,
    mounted_files,
    placeholders,
    references,
    replication,
    sealing,
    secret_rules,
    stack_files,
    stored_reading,
)
from edge.tools.ctl.compose.document.nodes import ScalarNode, YamlCursor
from edge.tools.ctl.compose.merged_project import ConversionRequest
from edge.tools.ctl.compose.models import (
    ClosedPort,
    ComposeProject,
    ComposeService,
    ExposedCredential,
    InlineConfig,
    ManifestField,
    ProjectFiles,
    SecretHint,
    SecretSource,
    Translation,
    VolumeMapping,
    build_workload_table,
    manifest_fields,
)
from edge.tools.ctl.compose.script_types import PlainWordScript
from edge.tools.ctl.compose.secret_rules import SecretRules
from edge.tools.ctl.compose.selection import NODE_LABEL
from edge.tools.ctl.compose.service import (
    configs,
    environment,
    gpus,
    health,
    keys,
    limits,
    network,
    normalisation,
    passwords,
    ports,
    process,
    start_order,
    storage,
    syntax,
)
from edge.tools.ctl.compose.swarm import stack
from edge.util.notices import warning_line

MAX_SCANNED_YAML_NODES = 10_000  # per key, when searching for references to other services
KEYS_WRITTEN_FIRST = ("image", "build", "replicas", "every", "failover", "require")
"""The workload keys that come first in the converted manifest."""
BACKUP_TABLES = (("backup", "env"), ("backup", "files"), ("backup", "secrets"))
TRANSLATORS: tuple[Callable[[ComposeService], Iterator[Translation]], ...] = (
    process.translate_process_settings,
    health.translate_health_check,
    start_order.translate_dependencies,
    environment.translate_environment,
    ports.translate_published_ports,
    network.translate_ports_and_network,
    storage.translate_mounts,
    configs.translate_configs_and_secrets,
    limits.translate_limits_and_devices,
    gpus.translate_gpus,
    keys.check_and_list_ignored_keys,
)
_HOST_PORT = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]*):(\d{2,5})(?![\d.:])", re.ASCII)


class ConversionResult(msgspec.Struct, frozen=True, kw_only=True):
    """The manifest converted from a Compose file, with notices for the user."""

    content: dict[str, object]
    origins: Mapping[KeyPath, YamlCursor]
    """Key path in the manifest → its source in the Compose file."""
    notices: tuple[str, ...]
    secrets: tuple[SecretSource, ...]
    files: Mapping[str, str]
    """Inline configs that must be written next to the manifest, by file name."""
    has_written_name: bool = True
    unsent_volumes: Mapping[str, LocalFolder] = {}
    """Volume name → the data that Docker would mount there, and that is never sent."""
    swarm: Mapping[str, SwarmPlacement] = {}
    """Workload name → its placement settings that come from Swarm's keys."""
    writable_folders: frozenset[str] = frozenset()
    """The local folders that some service may write to."""
    secret_rules: SecretRules = SecretRules()
    variables: Mapping[str, str] = {}
    """The project's variables, from which build secrets may come."""
    used_variables: frozenset[str] = frozenset()
    reading: str = ""
    """The reading that the file chooses, or ""."""
    secret_hints: tuple[str, ...] = ()
    """Those of `notices` that come from a `SecretHint`."""
    scripts: tuple[PlainWordScript, ...] = ()
    exposed: tuple[str, ...] = ()
    """The entries of ``public`` that would overrule each `ExposedCredential`."""
    closed_ports: tuple[tuple[str, str], ...] = ()
    """The workload and the mapping of each `ClosedPort`."""

    def map_error_to_compose_line(self, error: ManifestError) -> ManifestError:
        """Return a manifest error with its position changed to the Compose file."""
        steps = _parse_path(error.path)
        for length in range(len(steps), 0, -1):
            if (origin := self.origins.get(steps[:length])) is not None:
                return origin.error(advice.to_yaml(error.problem))
        return error


def convert_project(text: str, request: ConversionRequest, files: ProjectFiles) -> ConversionResult:
    """Convert a Compose file; raise one `ManifestError` that lists all errors."""
    loaded = merged_project.load_project(text, request, files)
    top = loaded.top
    services = loaded.services
    folder = posixpath.dirname(request.file)
    has_networks = top.get_or_empty("networks").is_map
    rules = secret_rules.read_rules(top, folder, (loaded.name, *services))
    scripts = request.options.encrypted_scripts
    project = ComposeProject(
        name=loaded.name,
        folder=folder,
        workloads=_workload_names(services),
        services=services,
        volumes=references.read_section(top, "volumes"),
        secrets=references.read_section(top, "secrets"),
        configs=references.read_section(top, "configs"),
        networks=references.read_section(top, "networks") if has_networks else {},
        referenced_ports=_referenced_ports(services),
        writable_folders=storage.writable_bind_mount_folders(services),
        link_aliases=_link_aliases(services),
        dependencies=start_order.read_dependencies(services),
        override_files=tuple(request.options.more_files),
        prefers_build=request.options.prefers_build,
        has_unselected_services=len(services) < len(references.read_section(top, "services")),
        reading=_chosen_reading(top),
        node=request.options.node,
        extension=extension.read_manifest_keys(top),
        every=top.get(extension.KEY, extension.EVERY_KEY),
        values=top.get(extension.KEY, "values"),
        takes_placeholders=placeholders.takes_placeholders(top, services.values()),
        split_secrets=extension.secret_declarations(top),
        variables=loaded.variables,
        files=files,
        sources=loaded.sources,
        secret_rules=msgspec.structs.replace(rules, encrypted_scripts=scripts),
    )
    split = [e for e in project.secrets if syntax.to_manifest_name(e) in project.split_secrets]
    is_stack_file = stack_files.is_stack_file(top, services, split)
    project = msgspec.structs.replace(project, is_swarm=is_stack_file)
    result = _convert_services(project, loaded)
    notices = (*loaded.sources.notices, *result.notices)
    if not request.options.is_discovered:
        notices += (*diagnostics.ignored_variable_notices(loaded.variables),)
    return msgspec.structs.replace(
        result,
        notices=notices,
        has_written_name=loaded.has_written_name,
        writable_folders=project.writable_folders,
        secret_rules=project.secret_rules,
        variables=project.variables,
        used_variables=frozenset(loaded.sources.scopes[request.file].used),
        reading=project.reading,
    )


def _chosen_reading(top: YamlCursor) -> str:
    at = top.get(extension.KEY, stored_reading.KEY)
    if at is not None and at.text() != stored_reading.CURRENT:
        advice = f"write {stored_reading.CURRENT}, and review the changes with `edgectl plan`"
        raise at.invalid_value_error(advice)
    return "" if at is None else at.text()


def _workload_names(services: Mapping[str, YamlCursor]) -> dict[str, str]:
    names: dict[str, str] = {}
    for name, at in services.items():
        workload = syntax.to_manifest_name(name)
        if not workload or workload in names.values():
            raise at.error(f"workload name {workload!r} is empty or taken: rename this service")
        names[name] = workload
    return names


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
    return {name: frozenset(numbers) for name, numbers in referenced.items()}


def _link_aliases(services: Mapping[str, YamlCursor]) -> dict[str, dict[str, YamlCursor]]:
    aliases: dict[str, dict[str, YamlCursor]] = {}
    for at in services.values():
        for link in at.get_or_empty("links").items():
            name, _, alias = link.text().partition(":")
            if alias:
                aliases.setdefault(name, {})[alias] = link
    return aliases


def _convert_services(
    project: ComposeProject, loaded: merged_project.LoadedProject
) -> ConversionResult:
    """Translate every service; report all errors at once."""
    top = loaded.top
    services = loaded.services
    problems = list(loaded.errors)
    outcomes: dict[str, list[Translation]] = {}
    for name, at in services.items():
        outcomes[project.workloads[name]], errors = _translate(name, at, project)
        outcomes[project.workloads[name]] += mistakes.find_mistakes(top, at)
        problems += errors
    for own in outcomes.values():
        own += [*mounted_files.template_notices(own, project)]
    outcomes = ports.assign_host_ports(outcomes, project.name)
    _check_split_secrets(outcomes, project)  # before a secret is renamed
    outcomes = passwords.disambiguate_secret_names(outcomes)
    outcomes = mounted_files.fit_folders(outcomes, project)
    outcomes = backup_exclusions.with_volume_names(outcomes)
    outcomes = sealing.move_credentials_to_secrets(outcomes, project)
    _check_split_secrets(outcomes, project)
    outcomes = {name: [*mounted_files.choose_keys(own, project)] for name, own in outcomes.items()}
    tagged = [(name, item) for name, own in outcomes.items() for item in own]
    secrets = [item for _, item in tagged if isinstance(item, SecretSource)]
    tagged += ((project.workloads[name], e) for name, e in storage.nested_mount_notices(services))
    volumes = [item for _, item in tagged if isinstance(item, VolumeMapping)]
    problems += diagnostics.volume_name_errors(volumes)
    if problems:
        raise diagnostics.combine_errors(problems)
    tables: dict[str, dict[str, object]] = {}
    places = extension.find_origins(top)
    for at, (workload, own) in zip(services.values(), outcomes.items(), strict=True):
        table, origins = build_workload_table(own)
        tables[workload] = table
        places[("workload", workload)] = at
        places |= {("workload", workload, *path): e for path, e in origins.items()}
    swarm = stack.translate_stack(project, tables)
    tagged += swarm.notices
    head, tables = _arrange_services(project, swarm)
    notices = [*diagnostics.format_notices(tagged)]
    if len(tables) > 1 and not head["together"] and "together" not in project.extension:
        notices.append(_split_notice(project))
    if head.get("together"):
        explicit = _services_with(project, "failover")
        notices += map(warning_line, replication.describe_inherited_mode(tables, explicit))
    return ConversionResult(
        content={**head, "workload": tables},
        origins=places,
        unsent_volumes={each.name: each.unsent for each in volumes if each.unsent},
        swarm=swarm.placements,
        notices=tuple(notices),
        secrets=tuple(secrets),
        secret_hints=diagnostics.format_notices(e for e in tagged if isinstance(e[1], SecretHint)),
        scripts=tuple(item for _, item in tagged if isinstance(item, PlainWordScript)),
        exposed=tuple(sorted({e.entry for _, e in tagged if isinstance(e, ExposedCredential)})),
        closed_ports=tuple((name, e.mapping) for name, e in tagged if isinstance(e, ClosedPort)),
        files=_inline_files([item for _, item in tagged]),
    )


def _check_split_secrets(
    outcomes: Mapping[str, Sequence[Translation]], project: ComposeProject
) -> None:
    """Raise if the file has one value for a secret that has a value for each site or device."""
    for each in chain.from_iterable(outcomes.values()):
        if isinstance(each, SecretSource) and each.name in project.split_secrets:
            problem = f"cannot give the whole fleet one value of {each.name}, which has `per`"
            variable = f"`x-edge: {{ secrets: {{ {each.name}: $$VARIABLE }} }}`"
            advice = f"declare a secret file as `external: true`, and a variable as {variable}"
            raise each.at.error(f"{problem}: {advice}")


def _services_with(project: ComposeProject, key: str) -> list[str]:
    """Return the workload names of the services that set a key under ``x-edge``."""
    services = project.services.items()
    return [project.workloads[n] for n, at in services if stack_files.find(at, extension.KEY, key)]


def _split_notice(project: ComposeProject) -> str:
    if project.every or _services_with(project, "every"):
        return diagnostics.SPREAD_OVER_SITE_NOTICE
    return stack.INDEPENDENT_NOTICE if project.is_swarm else diagnostics.NOT_COLOCATED_NOTICE


def _arrange_services(
    project: ComposeProject, swarm: stack.Stack
) -> tuple[dict[str, object], dict[str, dict[str, object]]]:
    """Return the manifest's top-level keys, and its workload tables with their failover modes."""
    explicit = _services_with(project, "failover")
    written = {**swarm.head, **project.extension}
    tables = replication.with_default_failover(swarm.tables, explicit, written.get("together"))
    tables = {name: _in_written_order(table) for name, table in tables.items()}
    head: dict[str, object] = {"name": project.name}
    if len(tables) > 1:  # they share folders, and wait for each other
        head["together"] = replication.can_share_device(tables.values())
    head |= written
    # Earlier releases refused `every` under `x-edge`, and ignored the order of separate services.
    if not (head.get("together") or project.every or _services_with(project, "every")):
        for item in tables.values():
            item.pop("needs", None)
    return head, replication.without_implied_failover(tables, explicit)


def _inline_files(outcomes: Sequence[Translation]) -> dict[str, str]:
    """Return the texts of the inline configs that were not turned into secrets."""
    used = [each.value for each in manifest_fields(outcomes) if each.path[0] in {"files", "mounts"}]
    inline = (each for each in outcomes if isinstance(each, InlineConfig))
    return {each.name: each.text for each in inline if each.name in used}


def _in_written_order(table: Mapping[str, object]) -> dict[str, object]:
    return {key: table[key] for key in (*KEYS_WRITTEN_FIRST, *table) if key in table}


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
    return normalisation.normalise_settings(outcomes), errors


def _translate_extension(service: ComposeService) -> Iterator[Translation]:
    """Yield a service's default placement, and the manifest fields in ``x-edge``."""
    yield ManifestField(("failover",), "none", service.at)
    if service.project.node:
        yield ManifestField(("require", NODE_LABEL), service.project.node, service.at)
    if (every := service.project.every) and not service.get(extension.KEY, extension.EVERY_KEY):
        yield ManifestField(("every",), every.to_python(), every)
    for key, value in service.at.get_or_empty(extension.KEY).mapping_entries().items():
        if key in {*extension.CONVERTER_KEYS, "values"}:
            raise value.error(f"cannot set `{key}` for one service: use the top-level `x-edge`")
        if value.is_map:
            if key in {"replicate", "backup", "leader"}:  # even an empty mapping counts
                yield ManifestField((key,), {}, value)
            for name, nested in value.mapping_entries().items():
                yield from _extension_fields((key, name), nested)
        else:
            yield ManifestField((key,), value.to_python(), value)


def _extension_fields(path: KeyPath, at: YamlCursor) -> Iterator[ManifestField]:
    """Yield the manifest fields for the ``x-edge`` setting at ``path``; usually there is one.

    A backup's tables of variables and files give one field for each entry, so that each can be
    encrypted. So does the table of a mounted image, whose keys are merged with the settings from
    the service's ``volumes``.
    """
    is_image_mount = path[0] == "mounts" and at.is_map and bool(at.mapping_entries())
    if path not in BACKUP_TABLES and not is_image_mount:
        yield _extension_field(path, at)
        return
    for name, entry in at.mapping_entries().items():
        yield _extension_field((*path, name), entry)


def _extension_field(path: KeyPath, at: YamlCursor) -> ManifestField:
    is_variable = user_texts.text_kind(path) == "variable"
    return ManifestField(path, at.to_python(extension.value_text if is_variable else None), at)


def _parse_path(path: str) -> KeyPath:
    """Split the dotted key path of an error into its components."""
    matches = re.findall(r'\[(\d+)\]|"((?:\\.|[^"\\])*)"|([A-Za-z0-9_-]+)', path)
    return tuple(int(at) if at else quoted or key for at, quoted, key in matches)
