"""Parses TOML text into a `Manifest`: top-level keys and checks across workloads.

The size limit is checked before anything is parsed.
"""

import posixpath
import re
from collections.abc import Mapping
from dataclasses import replace

import msgspec
import tomli

from edge.errors import ManifestError
from edge.manifest import (
    backups,
    caches,
    converters,
    fields,
    leaders,
    metrics,
    replication,
    scalars,
    secret_table,
    sections,
    site_settings,
    values,
    workloads,
)
from edge.manifest.drafts import Draft, Manifest
from edge.manifest.fields import Place, Source, TomlTable
from edge.model import ValueTable, Workload
from edge.model.substitution import NODE_LABEL
from edge.names import DeploymentName, site_patterns_overlap
from edge.placement import ports, slot_kinds
from edge.util import text_utils
from edge.util.units import KIB
lazy from edge.manifest import virtual_machines
lazy from edge.model import mqtt_trigger
lazy from edge.runs import dependencies

MAX_MANIFEST_BYTES = 512 * KIB  # twice the largest revision, for comments and layout
WORKLOADS_MAX = 64  # `edge.documents.Deployment.workloads`
TOP_LEVEL_KEYS = {
    "name": "",
    "workload": "",
    "rollout": "",
    "together": "",
    "secret": "",
    "secrets": "write `secrets` in a workload, or [secret] for a value per site or device",
    "public": "",
    "sites": "",
    "values": "",
    "unresolved": "",
    "every": "write it in each workload",
    "leader": "write it in a workload",
    "replicate": "write it in a workload; with `together` it covers all of them",
    "backup": "write [workload.NAME.backup]; with `together` it covers all workloads",
    "version": "revisions are numbered automatically; remove this key",
    "services": "a Compose file is not a manifest; write [workload.NAME] tables",
}

_SURROGATE = re.compile(r"[\ud800-\udfff]")
_DUPLICATE = re.compile(r"twice|overwrite|Duplicate")


def parse(text: str, *, file: str = "") -> Manifest:
    """Parse a manifest; ``file`` is only used in error messages.

    Raises `ManifestError`, with path and line, for the first problem.
    """
    return _read_manifest(load_toml_table(text, file, TOP_LEVEL_KEYS))


def parse_table(content: Mapping[str, object], *, file: str = "") -> Manifest:
    """Parse a manifest that was converted from another format.

    The caller limits its size, and finds the line of an error from the error's path.
    """
    place = Place(source=Source(text="", file=file))
    return _read_manifest(fields.checked_table(_as_toml(content, place), place, TOP_LEVEL_KEYS))


def _as_toml(value: object, place: Place) -> object:
    """Return a value with the types that the TOML parser yields; raise for invalid text."""
    if isinstance(value, Mapping):
        return {_as_toml(key, place): _as_toml(each, place.at(key)) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_as_toml(each, place.at(index)) for index, each in enumerate(value)]
    if isinstance(value, str) and _SURROGATE.search(value):
        raise place.error("cannot use text that is not valid Unicode: write it in UTF-8")
    return value


def _read_manifest(root: TomlTable) -> Manifest:
    place = root.place
    _check_resolved(root)
    if "name" not in root:
        raise place.error('cannot deploy without a name: write name = "…" at the top')
    name = root.read("name", converters.parse_name, "")
    tables = sorted(root.read_entries("workload", WORKLOADS_MAX), key=lambda table: table[0])
    if not tables:
        raise place.error("cannot deploy a manifest with no workload at all: add [workload.NAME]")
    defaults = {"sites": list(root.read_list("sites", converters.parse_site_pattern))}
    texts = values.read_values(root)
    drafts = [
        _read_workload(
            fields.convert_or_raise_at(key, converters.parse_name, at),
            TomlTable(content={**defaults, **fields.expect_table(value, at)}, place=at),
            name,
            texts,
        )
        for key, value, at in tables
    ]
    drafts = [values.with_values(e, texts, place.at("workload", e.name, "env")) for e in drafts]
    for draft in drafts:
        _check_brokers(draft.template, drafts, place.at("workload", draft.name))
    is_together = root.read("together", scalars.parse_bool, default=False)
    leaders.check_leaders([each.template for each in drafts], root, is_together=is_together)
    if is_together:
        drafts = _share_failover(drafts)
    if any(draft.template.needs for draft in drafts):
        drafts = _resolve_needs(drafts, root, is_together=is_together)
    drafts = caches.mark_caches(drafts, root)  # after `needs`, by which a job inherits `prefer`
    drafts = secret_table.apply_secret_table(drafts, root)
    for draft in (each for each in drafts if each.template.network_from):
        if problem := _shared_network_problem(draft.template, drafts, is_together=is_together):
            raise place.at("workload", draft.name, "network_from").error(problem)
    if is_together:
        _check_colocation(drafts, place)
    _check_shared_disks(drafts, place, is_together=is_together)
    templates = [draft.template for draft in drafts]
    replication.check_replication(templates, root, is_together=is_together)
    backups.check_repositories(templates, place, is_together=is_together)
    if is_together:
        drafts = backups.share_replication(drafts)
    rollout = site_settings.read_rollout(root, templates, texts)
    return Manifest(
        name=DeploymentName(name),
        workloads=tuple(site_settings.with_window_keys(each, rollout) for each in drafts),
        rollout=rollout,
        together=is_together,
        file=place.source.file,
        values=texts,
        public=tuple(map(posixpath.normpath, root.read_list("public", scalars.parse_text))),
        literal_placeholders=tuple(values.find_literal_placeholders(root.content, place)),
        notices=(*metrics.rule_warnings(templates), *backups.repository_warnings(templates)),
    )


def _check_resolved(root: TomlTable) -> None:
    """Raise if the manifest is a draft of `edgectl import` that still needs decisions."""
    items = root.content.get("unresolved", [])
    if items == []:
        return
    listed = items if isinstance(items, list) else [items]
    problem = f"cannot use a draft with {text_utils.pluralise(len(listed), 'unresolved item')}"
    error = root.error("unresolved", f"{problem}: fix or accept each, and delete it from the list")
    lines = [f"  {text_utils.to_single_line(str(item))}" for item in listed]
    problem = f"{error.problem}\n{fields.combined_error(lines)}"
    raise ManifestError(problem, path=error.path, file=error.file, line=error.line)


def _read_workload(
    name: str, table: TomlTable, deployment: str, texts: Mapping[str, ValueTable]
) -> Draft:
    draft = workloads.read_workload(name, site_settings.with_defaults(table, texts), deployment)
    return site_settings.with_templates(draft, table, texts)


def bound(written: Manifest, node: str, text: str) -> Manifest:
    """Return the manifest with all workloads pinned to one device by a label.

    ``text`` is the manifest's source, for error positions. The caller labels the
    device. Raises `ManifestError` if there are several workloads without ``together``,
    or if a workload must also run on other devices.
    """
    place = Place(source=Source(text=text, file=written.file))
    if len(written.workloads) > 1 and not written.together:
        problem = f"cannot pin several independent workloads to {node}"
        raise place.error(f"{problem}: write together = true at the top")
    pinned = []
    for draft in written.workloads:
        at = place.at("workload", draft.name)
        template = draft.template
        if template.every:
            replicas = slot_kinds.describe_replicas(template)
            raise at.at("every").error(f"cannot pin the workload to {node}: it is {replicas}")
        if template.require.get(NODE_LABEL, node) != node:
            required = f"{NODE_LABEL}={template.require[NODE_LABEL]}"
            problem = f"cannot pin the workload to {node}: it asks for {required}"
            raise at.at("require").error(problem)
        require = {**template.require, NODE_LABEL: node}
        template = msgspec.structs.replace(template, require=require)
        pinned.append(replace(draft, template=template))
    _check_shared_disks(pinned, place, is_together=written.together)
    return replace(written, workloads=tuple(pinned))


def _check_shared_disks(drafts: list[Draft], top: Place, *, is_together: bool) -> None:
    machines = [(e.template, top.at("workload", e.name)) for e in drafts if e.disk]
    if machines:
        virtual_machines.check_shared_disks(machines, is_together=is_together)


def _check_brokers(workload: Workload, drafts: list[Draft], place: Place) -> None:
    for path, subscription in sections.mqtt_subscriptions(workload):
        if problem := _broker_problem(workload, subscription.topic, drafts):
            raise place.at(*path, "topic").error(problem)


def _broker_problem(workload: Workload, url: str, drafts: list[Draft]) -> str:
    """Return why a workload's subscription could never reach its broker, or ""."""
    source = mqtt_trigger.parse_trigger_url(url)
    host = source.host
    if source.has_non_service_host:
        return ""
    known = {callee.partition("/")[2] for callee in workload.calls}
    for draft in drafts:
        if draft.template.serves or draft.template.networks or draft.is_exposed:
            known |= {draft.name, *draft.template.aliases}
    problem = f"cannot subscribe to {host}"
    if host in known:
        advice = 'with network = "none"; leave `network` out'
        return f"{problem} {advice}" if workload.network == "none" else ""
    if any(draft.name == host and draft.template.network == "host" for draft in drafts):
        address = f"127.0.0.1:{source.port} on the same device, or else the device's address"
        return f'{problem}: with network = "host" it has no service name; write {address}'
    if any(draft.name == host for draft in drafts):
        return f"{problem}: write serves = [{source.port}] in [workload.{host}]"
    advice = f'write calls = ["DEPLOYMENT/{host}"], or the address of the broker'
    return f"{problem}: {workload.name} has no access to a workload of that name; {advice}"


def _shared_network_problem(workload: Workload, drafts: list[Draft], *, is_together: bool) -> str:
    """Return why a workload cannot join the network namespace in ``network_from``, or ""."""
    name = workload.network_from
    problem = f"cannot share the network of {name}"
    owner = next((each.template for each in drafts if each.name == name), None)
    if owner is None:
        return f"{problem}: there is no such workload; name one of this deployment"
    if workload.network != "none":
        return f'{problem} and have another: write network = "none"'
    if owner.network != "bridge":
        return f"{problem}: it has none of its own; give both the same network setting"
    if any(each.run or each.disk for each in (owner, workload)):
        return f"{problem}: a job or a virtual machine cannot; make both long-running containers"
    if owner.replicas > 1 or not is_together:
        return f"{problem} from another device: write together = true, and one replica of each"
    return ""


def _share_failover(group: list[Draft]) -> list[Draft]:
    """Give the members of a `together` group that omit ``failover`` the mode that another has."""
    active = [each for each in group if slot_kinds.is_active(each.template)]
    written = next((each.template for each in active if not each.has_default_failover), None)
    if written is None:
        return group
    settings = {"failover": written.failover, "lease": written.lease}
    shared = {
        each.name: replace(
            each,
            template=msgspec.structs.replace(each.template, **settings),
            has_default_failover=False,
        )
        for each in active
        if each.has_default_failover and not slot_kinds.is_per_device(each.template)
    }
    return [shared.get(each.name, each) for each in group]


def _check_colocation(drafts: list[Draft], top: Place) -> None:
    """Raise if workloads with ``together = true`` cannot share a device or fail over together."""
    active = [(each.template, top.at("workload", each.name)) for each in drafts]
    active = [(each, at) for each, at in active if slot_kinds.is_active(each)]
    for index, (workload, place) in enumerate(active):
        if workload.scale:
            problem = "cannot autoscale while all replicas share one device"
            advice = "write a fixed number of replicas, or remove `together`"
            raise place.at("replicas").error(f"{problem}: {advice}")
        if workload.every and workload.replicas:
            problem = "cannot spread replicas over a site while all of them share one device"
            raise place.at("replicas").error(f"{problem}: remove `replicas` or `together`")
        if workload.replicas > 1 and workload.ports:
            problem = f"cannot publish a port {workload.replicas} times on one device"
            raise place.at("ports").error(f"{problem}; remove `together` or use one replica")
        for other, _ in active[:index]:
            if conflict := _colocation_conflict(other, workload):
                key, problem = conflict
                problem += ", because `together` puts both on one device"
                advice = "use another host port" if key == "ports" else "give both the same value"
                raise place.at(key).error(f"{problem}; {advice}")


def _colocation_conflict(first: Workload, other: Workload) -> tuple[str, str] | None:
    """Return the manifest key and the reason why two workloads cannot share a device, or None."""
    for key in ("every", "failover", "rejoin"):
        first_value = getattr(first, key)
        other_value = getattr(other, key)
        if first_value != other_value:
            has = scalars.quote_value(first_value)
            wants = scalars.quote_value(other_value)
            return key, f"cannot have {key} = {wants}, where {first.name} has {has}"
    if first.lease != other.lease:
        leases = f"{other.lease:g}s, where {first.name} has {first.lease:g}s"
        return "lease", f"cannot have a lease of {leases}"
    overlaps = (site_patterns_overlap(a, b) for a in first.sites for b in other.sites)
    if first.sites and other.sites and not any(overlaps):
        return "sites", f"cannot run at other sites than {first.name}"
    for key, value in other.require.items():
        if first.require.get(key, value) != value:
            labels = f"{key}={value}, where {first.name} asks for {first.require[key]}"
            return "require", f"cannot require {labels}"
    for port in other.ports:
        if any(ports.ports_conflict(port, each) for each in first.ports):
            return "ports", f"cannot publish port {ports.format_port(port)} as {first.name} does"
    return None


def _resolve_needs(drafts: list[Draft], root: TomlTable, *, is_together: bool) -> list[Draft]:
    """Validate the ``needs`` dependencies between workloads.

    A dependent job without placement settings inherits those of the workload that it needs.
    """
    written = fields.expect_table(root.content["workload"], root.place)
    keys = set(dependencies.PLACEMENT_FIELDS)
    unplaced = [name for name, e in written.items() if isinstance(e, dict) and keys.isdisjoint(e)]
    workloads = dependencies.inherit_job_placement({d.name: d.template for d in drafts}, unplaced)
    if fault := dependencies.find_invalid_dependency(workloads, is_together=is_together):
        at = root.place.at("workload", fault.workload, "needs", fault.position)
        raise at.error(fault.problem)
    if not is_together:
        workloads = {n: dependencies.split_site_needs(e, workloads) for n, e in workloads.items()}
    return [replace(each, template=workloads[each.name]) for each in drafts]


def load_toml_table(
    text: str, file: str, known: Mapping[str, str], max_bytes: int = MAX_MANIFEST_BYTES
) -> TomlTable:
    """Return a TOML document; raise `ManifestError` if it is invalid or too large."""
    place = Place(source=Source(text=text, file=file))
    try:
        size = len(text.encode())
        if size > max_bytes:
            raise place.error(f"cannot read a {size}-byte manifest: at most {max_bytes} bytes")
        content = tomli.loads(text)
    except tomli.TOMLDecodeError as error:
        raise _syntax_error(error, place.source) from error
    except (ValueError, RecursionError) as error:
        raise place.error(f"cannot read this as TOML: {error}") from error
    return fields.checked_table(content, place, known)


def _syntax_error(error: tomli.TOMLDecodeError, source: Source) -> ManifestError:
    """Convert a tomli error to a `ManifestError`; duplicate keys get their own text."""
    problem = f"cannot read this as TOML: {error.msg}, column {error.colno}"
    if _DUPLICATE.search(error.msg):
        problem = f"cannot use one name twice in a TOML table: {error.msg}, column {error.colno}"
    problem += text_utils.lookalike_character_hint(source.text, error.lineno, error.colno)
    return ManifestError(problem, file=source.file, line=error.lineno)
