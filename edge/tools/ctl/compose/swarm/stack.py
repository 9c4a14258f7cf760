"""Applies a stack file's Swarm keys to the workload tables that the other translators built.

Tutti 0.2.0 ignored these keys, so a malformed value gets a notice and never an error. Settings
under ``x-edge`` take precedence.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from edge.encryption.labels import encryption_labels
from edge.manifest.swarm import SwarmPlacement
from edge.tools.ctl.compose.document.nodes import YamlCursor
from edge.tools.ctl.compose.models import ComposeProject, Notice
from edge.tools.ctl.compose.selection import NODE_LABEL
from edge.tools.ctl.compose.service import process
from edge.tools.ctl.compose.stack_files import GLOBAL_MODES, JOB_MODES, TEMPLATE, find, text_at
from edge.tools.ctl.compose.swarm import constraints, templates, updates

Table = dict[str, Any]
EXTENSION = "x-edge"
INDEPENDENT_NOTICE = (
    "this is a Swarm stack file, so its services are scheduled independently, those without a"
    " volume fail over, and depends_on is ignored; add `x-edge: { together: true }` at the top"
    " to keep them on one device"
)


class Stack(msgspec.Struct, frozen=True, kw_only=True):
    """The translation of a stack file's Swarm keys."""

    tables: dict[str, Table]
    head: Table = {}
    """Top-level manifest keys; ``together`` is present only if it has to be false."""
    placements: dict[str, SwarmPlacement] = {}
    notices: list[tuple[str, Notice]] = []
    """Each notice with the name of its workload."""


class _Service(msgspec.Struct, frozen=True, kw_only=True):
    """A service with the table that is being completed, and the notices so far."""

    name: str
    at: YamlCursor
    table: Table
    has_default_every: bool
    notices: list[Notice] = []

    @property
    def mode(self) -> str:
        return text_at(self.deploy("mode"))

    def deploy(self, *keys: str) -> YamlCursor | None:
        return find(self.at, "deploy", *keys)

    def overrides(self, *keys: str) -> bool:
        """Return whether ``x-edge`` sets one of these manifest keys."""
        if self.has_default_every and "every" in keys:
            return True
        return any(find(self.at, EXTENSION, key) is not None for key in keys)

    def notify(self, text: str, at: YamlCursor | None) -> None:
        self.notices.append(Notice(text, at or self.at))


def translate_stack(project: ComposeProject, tables: Mapping[str, Table]) -> Stack:
    """Return the workload tables with the Swarm keys of their services applied."""
    services = {
        project.workloads[name]: _Service(
            name=name,
            at=at,
            table=dict(tables[project.workloads[name]]),
            has_default_every=project.every is not None,
        )
        for name, at in project.services.items()
    }
    for service in services.values():
        if project.is_swarm or service.mode not in JOB_MODES:
            _apply_job_mode(service)
    head: Table = {}
    placements: dict[str, SwarmPlacement] = {}
    notices: list[tuple[str, Notice]] = []
    if project.is_swarm:
        placements = _place_services(project, services)
        for service in services.values():
            _expand_templates(service, project.name)
        if "rollout" not in project.extension:
            rollout, notices = updates.translate_rollout({k: e.at for k, e in services.items()})
            head |= {"rollout": rollout} if rollout else {}
        can_split = len(services) > 1 and not _must_share_a_device(project, services)
        if can_split and _are_independent(placements, services):
            head["together"] = False
    return Stack(
        tables={name: each.table for name, each in services.items()},
        head=head,
        placements=placements,
        notices=[*notices, *((name, e) for name, each in services.items() for e in each.notices)],
    )


def _apply_job_mode(service: _Service) -> None:
    """Turn a service with a job mode into a job, and apply its ``restart_policy``."""
    policy = service.deploy("restart_policy")
    table = service.table
    attempts = text_at(policy, "max_attempts")
    condition = text_at(policy, "condition")
    if service.mode in JOB_MODES:
        if service.overrides("health", "hours", "reload", "replicas"):
            advice = "remove `health`, `hours`, `reload` and `replicas` from x-edge"
            service.notify(f"the job mode is ignored: {advice}", service.deploy("mode"))
            return
        retries = int(attempts) if updates.is_count(attempts) else 0
        retries = min(retries or process.DEFAULT_JOB_RETRIES, process.MAX_JOB_RETRIES)
        run = {"retries": 0 if condition == "none" else retries, "timeout": process.JOB_TIMEOUT}
        table["run"] = run | (table["run"] if service.overrides("run") else {})
        table.pop("health", None)
    elif "run" not in table and (attempts.strip("0") or condition == "none"):
        effect = "a server is always restarted, with a growing delay"
        advice = "to run it to completion, write `mode: replicated-job`"
        service.notify(f"restart_policy is ignored: {effect}; {advice}", policy)


def _place_services(
    project: ComposeProject, services: Mapping[str, _Service]
) -> dict[str, SwarmPlacement]:
    """Apply constraints, modes, failover and the routing mesh, unless the user chose a device."""
    labels = {name: _read_labels(each) for name, each in services.items()}
    is_free = not (project.node or _must_share_a_device(project, services))
    has_conflict = len({repr(sorted(each.items())) for each in labels.values() if each}) > 1
    has_conflict |= any(each.overrides("require") for each in services.values())
    # `docker stack deploy` rejects conditions, so such a file relies on Compose's start order.
    has_conditions = any(
        (at := find(each.at, "depends_on")) is not None and at.is_map for each in services.values()
    )
    placements = {}
    for name, service in services.items():
        is_global = service.mode in GLOBAL_MODES
        is_global &= not service.overrides("every", "replicas", "failover", "rejoin")
        if not is_free:
            why = "--on chooses the device" if project.node else "all services must share a device"
            if is_global:
                service.notify(
                    f"the service runs one replica, because {why}", service.deploy("mode")
                )
            if labels[name] and (project.node or has_conflict):
                service.notify(f"placement is ignored, because {why}", service.deploy("placement"))
                labels[name] = {}
        can_move = is_free and not has_conditions and NODE_LABEL not in labels[name]
        placements[name] = SwarmPlacement(
            labels=labels[name],
            is_global=is_global and is_free,
            fails_over=can_move and not is_global and _is_stateless(service),
            has_mesh=not project.node and _uses_routing_mesh(service),
            max_per_device=_max_per_device(service) if is_free else 0,
        )
        _apply_placement(service.table, placements[name])
        required = service.table.get("require", {})
        if constraints.requires_encryption(service.at) and isinstance(required, dict):
            service.table["require"] = required | encryption_labels()
    return placements


def _must_share_a_device(project: ComposeProject, services: Mapping[str, _Service]) -> bool:
    shares_network = any("network_from" in each.table for each in services.values())
    return shares_network or project.extension.get("together") is True


def _read_labels(service: _Service) -> dict[str, str]:
    if at := service.deploy("placement", "preferences"):
        effect = "replicas are spread over sites, and then over devices"
        advice = "to favour some devices, write `x-edge: { prefer: { KEY: VALUE } }`"
        service.notify(f"placement preferences are ignored: {effect}; {advice}", at)
    if service.overrides("require", "every"):
        return {}
    has_secrets = bool(service.table.get("secrets"))
    labels, notices = constraints.read_constraints(service.at, has_secrets=has_secrets)
    service.notices.extend(notices)
    return labels


def _is_stateless(service: _Service) -> bool:
    """Return whether a server can start on another device without losing anything."""
    mounts = (str(each) for each in service.table.get("volumes", ()))
    has_data = not all(each.endswith((":cache", ",cache")) for each in mounts)
    is_bound = has_data or service.table.get("devices")
    is_set = service.overrides("failover", "every")
    return not (is_bound or is_set or "run" in service.table)


def _uses_routing_mesh(service: _Service) -> bool:
    """Return whether all ports of a service can be published on every device of its site."""
    published = service.table.get("ports")
    at = find(service.at, "ports")
    if not published or at is None or "run" in service.table:
        return False
    if service.overrides("publish", "ports", "network"):
        return False
    local = sum(text_at(each, "mode") == "host" for each in at.as_list())
    local += sum(str(each).count(":") > 1 for each in published)  # bound to one address
    if 0 < local < len(published):
        problem = "only the devices that run this service publish its ports"
        advice = "for the routing mesh, remove `mode: host` and the address from all of them"
        service.notify(f"{problem}; {advice}", at)
    starts_first = text_at(service.deploy("update_config", "order")) == "start-first"
    if starts_first and not local and not service.overrides("order"):
        effect = "a replica that publishes a port stops before its replacement starts"
        if service.table.get("replicas") == 1 and service.mode not in GLOBAL_MODES:
            effect += "; to avoid downtime, run two replicas on two devices"
            effect += ", or write `x-edge: { order: start-first }`"
        service.notify(effect, at)
    return not local


def _max_per_device(service: _Service) -> int:
    """Return how many replicas fit on one device; 0 for any number."""
    at = service.deploy("placement", "max_replicas_per_node")
    if service.overrides("replicas", "every"):
        return 0
    if service.table.get("ports"):
        return 1
    limit = int(text_at(at)) if updates.is_count(text_at(at)) else 0
    if 0 < limit < service.table["replicas"]:
        effect = "replicas are spread evenly, but a failover or a drain can exceed this limit"
        service.notify(f"max_replicas_per_node: {effect}; `mode: global` runs one per device", at)
    return limit


def _apply_placement(table: Table, placement: SwarmPlacement) -> None:
    if placement.labels:
        table["require"] = dict(placement.labels)
    if placement.is_global:
        del table["replicas"]
        table["every"] = "*"
    if placement.fails_over:
        table["failover"] = "available"
    if placement.has_mesh:
        table["publish"] = "site"


def _are_independent(
    placements: Mapping[str, SwarmPlacement], services: Mapping[str, _Service]
) -> bool:
    """Return whether the Swarm keys rule out running all services on one device."""
    selectors = {repr(sorted(each.labels.items())) for each in placements.values() if each.labels}
    has_own_selector = any(each.overrides("require") for each in services.values())
    is_pinned = all(NODE_LABEL in each.table.get("require", ()) for each in services.values())
    return (
        any(each.fails_over or each.is_global for each in placements.values())
        or len(selectors) + has_own_selector > 1
        or (
            not is_pinned
            and any(e.table.get("replicas", 1) not in (0, 1) for e in services.values())
        )
    )


def _expand_templates(service: _Service, stack: str) -> None:
    table = service.table
    values = templates.constant_values(stack, service.name, is_single=table.get("replicas") == 1)
    if isinstance(env := table.get("env"), dict):
        table["env"] = dict(_expand_variables(service, env, values))
    at = find(service.at, "hostname")
    if TEMPLATE.search(text_at(at)) and not service.overrides("hostname"):
        table["hostname"] = templates.expand_host_name(text_at(at), values)
        if not table["hostname"]:
            del table["hostname"]
            service.notify(f"hostname is ignored: {templates.ADVICE}", at)


def _expand_variables(
    service: _Service, env: Table, values: Mapping[str, str]
) -> Iterator[tuple[str, object]]:
    for name, value in env.items():
        text = templates.expand_variable(value, values) if isinstance(value, str) else value
        if template := TEMPLATE.search(str(text)):
            problem = f"{template[0]} in {name} is not expanded"
            service.notify(f"{problem}: {templates.ADVICE}", find(service.at, "environment"))
        yield name, text
