"""Converts a signed deployment back into a manifest, for `edgectl show`.

Images are written with their digests, so applying the result changes nothing. Rollout
waves hold device names after signing; they are written as counts.
"""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
from msgspec import Struct

from edge.documents import Deployment
from edge.manifest import sections
from edge.model import Backup, Image, Port, Run, Tmpfs, Workload, control_labels
from edge.model.folders import Folder
from edge.model.replication import Replicate
from edge.placement import backups, ports, slot_kinds, volumes
from edge.rollout import strategies
from edge.rollout.shapes import WHOLE, Rollout, Wave
from edge.status import revision_diff
from edge.tools.ctl.apply import mounted_files
from edge.tools.ctl.build import hub_images
from edge.tools.ctl.deploy.loading import signed_credentials
from edge.tools.ctl.output import toml
from edge.util.text_utils import format_host_for_url
from edge.util.units import MIB

KEYS_WRITTEN_FIRST = ("image", "disk", "qemu", "replicas", "every", "failover")
"""The workload keys that come first in an exported manifest."""
KEYS_NOT_WRITTEN = frozenset(
    {"name", "values", "value_tables", "site_values", "secrets_per", "fleet_id", "held"}
)
"""The fields of a workload that come from elsewhere than a key of its table."""


class ExportedManifest(Struct, frozen=True, kw_only=True):
    """A manifest's text and the files that belong next to it."""

    text: str
    files: Mapping[str, str]
    """File name → content, for the config files that the manifest refers to."""
    folders: Mapping[str, Folder] = {}
    """Folder name → contents, for the folders that the manifest refers to."""


def export_manifest(deployment: Deployment) -> ExportedManifest:
    """Return a manifest that would produce this deployment."""
    lines = [f"name = {toml.format_value(deployment.name)}"]
    files = dict[str, str]()
    if deployment.together:
        lines.append("together = true")
    if public := signed_credentials.list_public_matches(deployment.workloads):
        lines.append(f"public = {toml.format_value(public)}")
    containers = [*backups.with_helpers(deployment.workloads)]
    lines += toml.values_lines(_values(containers, deployment.rollout))
    per = {k: {"per": v} for each in containers for k, v in each.secrets_per.items()}
    if per:
        lines += ["", "[secret]", *toml.table_lines(per)]
    seeds = volumes.seeds_by_volume(deployment.workloads)
    sources = {volume: f"{deployment.name}_{volume}" for volume in sorted(seeds)}
    for workload in deployment.workloads:
        names = _file_names(f"{deployment.name}-{workload.name}", workload.files)
        files |= {names[target]: text for target, text in workload.files.items()}
        table = _workload(workload, names)
        if own := {k: v for k, v in sources.items() if k in volumes.named_volumes(workload)}:
            table["seeds"] = own
        lines += ["", f"[workload.{workload.name}]", *toml.table_lines(table)]
        if backup := workload.backup:
            names = _file_names(f"{deployment.name}-{workload.name}.backup", backup.files)
            files |= {names[target]: text for target, text in backup.files.items()}
            table = _backup(backup, names, inherits_via_hub="via_hub" in table)
            lines += ["", f"[workload.{workload.name}.backup]", *toml.table_lines(table)]
    if deployment.rollout is not None:
        lines += ["", "[rollout]", *toml.table_lines(_rollout(deployment.rollout))]
    folders = {source: seeds[volume] for volume, source in sources.items()}
    return ExportedManifest(text="\n".join([*lines, ""]), files=files, folders=folders)


def _values(workloads: Iterable[Workload], rollout: Rollout | None) -> dict[str, Any]:
    """Rebuild the manifest's ``[values]`` table from the workloads and the update window."""
    used = (each.value_tables | each.site_values for each in workloads)
    tables = {key: table for each in used for key, table in each.items()}
    if rollout and rollout.window:
        tables |= rollout.window.values
    values: dict[str, Any] = {}
    for key, table in sorted(tables.items()):
        if table.default is not None:
            values[key] = table.default
        for kind, texts in (("site", table.site_overrides), ("node", table.node)):
            for name, text in texts.items():
                values.setdefault(kind, {}).setdefault(name, {})[key] = text
    return values


def _file_names(prefix: str, targets: Iterable[str]) -> dict[str, str]:
    """Return a unique local file name for each of a workload's files."""
    names: dict[str, str] = {}
    for target in sorted(targets):
        name = f"{prefix}-{target.rpartition('/')[2]}"
        while name in names.values():
            name = f"more-{name}"
        names[target] = name
    return names


def _workload(workload: Workload, names: Mapping[str, str]) -> dict[str, Any]:
    unmarked = control_labels.without_setting_marks(workload)
    table: dict[str, Any] = {"failover": workload.failover} | msgspec.to_builtins(unmarked)
    table = {key: value for key, value in table.items() if key not in KEYS_NOT_WRITTEN}
    table.pop("backup", None)
    table["image"] = _image(workload.image)
    if hub_images.has_via_hub(workload):
        table["via_hub"] = True
    if workload.disk:
        table["disk"] = _image(workload.disk)
        table["qemu"] = table.pop("image")
        table.pop("security", None)
        table["stop_after"] = workload.stop_after  # a VM's default differs from a container's
        if workload.health:
            table["health"]["start_period"] = workload.health.start_period
    if workload.health and not workload.health.start_interval:
        table["health"].pop("start_interval", None)
    if workload.health and workload.health.from_image:  # these would otherwise be the image's
        table["health"] |= {k: getattr(workload.health, k) for k in sections.IMAGE_HEALTH_KEYS}
        del table["health"]["command"]
    if workload.run:
        table["run"] = _run(workload.run)
    published = dict.fromkeys((*workload.ports, *ports.http_trigger_host_ports(workload)))
    if workload.every and not workload.replicas:
        table.pop("replicas", None)
        if slot_kinds.is_per_device(workload):
            table.pop("failover", None)
    elif workload.scale:
        limits = {"min": workload.replicas, "max": table.pop("scale")["max"]}
        table["replicas"] = limits | {"cpu": f"{workload.scale.cpu}%"}
    else:
        table["replicas"] = workload.replicas
    formatted: dict[str, Any] = {
        "ports": [_port(each) for each in published],
        "volumes": [
            revision_diff.format_volume(e, is_cache=control_labels.is_cache(workload, e.source))
            for e in workload.volumes
        ],
        "tmpfs": [_tmpfs(each) for each in workload.tmpfs],
        "serves": [revision_diff.format_served_port(each) for each in workload.serves],
        "files": dict(names),
        "alerts": {k: revision_diff.alert_rule_table(v) for k, v in workload.alerts.items()},
        "collect": [_with_templates(entry) for entry in table.get("collect", ())],
        "hours": _with_templates(table.get("hours", {})),
        "needs": [*workload.needs, *table.pop("site_needs", ())],
        "replicate": _replicate(workload.replicate) if workload.replicate else None,
        "leader": workload.leader and (table["leader"] or True),
        "env": workload.env if workload.values else _escaped(workload.env),
    }
    formatted |= mounted_files.manifest_keys(workload)
    formatted["mounts"] |= {
        path: mount | {"image": _image(workload.image_mounts[path].image)}
        for path, mount in table.pop("image_mounts", {}).items()
    }
    table |= {key: value for key, value in formatted.items() if value}
    return {key: table[key] for key in (*KEYS_WRITTEN_FIRST, *table) if key in table}


def _with_templates(table: dict[str, Any]) -> dict[str, Any]:
    """Return a settings table with its placeholders restored, as the manifest had them.

    A revision stores each such setting with the default value filled in, and the original text
    under ``templates``.
    """
    return {k: v for k, v in (table | table.get("templates", {})).items() if k != "templates"}


def _run(job: Run) -> dict[str, Any]:
    omitted = {"http_private"} if job.at else {"http_private", "zone", "spread", "late"}
    written = _with_templates(msgspec.to_builtins(job))
    table = {key: value for key, value in written.items() if key not in omitted}
    return table if job.has_timeout else table | {"timeout": sections.NO_TIMEOUT_TEXT}


def _replicate(settings: Replicate) -> dict[str, Any]:
    """Always write `max_lag`, because its default in a manifest depends on `every`."""
    return {**msgspec.to_builtins(settings), "max_lag": settings.max_lag}


def _backup(backup: Backup, names: Mapping[str, str], *, inherits_via_hub: bool) -> dict[str, Any]:
    written = _with_templates(msgspec.to_builtins(backup))
    table = {k: v for k, v in written.items() if k not in KEYS_NOT_WRITTEN}
    table["image"] = _image(backup.image)
    table["keep"] = revision_diff.format_retention(backup.keep)
    if names:
        table["files"] = dict(names)
    if backup.image.on_hub != inherits_via_hub and not hub_images.has_no_registry(backup.image):
        table["via_hub"] = backup.image.on_hub
    return table


def _escaped(texts: Mapping[str, str]) -> dict[str, str]:
    """Escape ``@{`` in environment values, so that it is not read as a ``@{label}`` placeholder.

    Only deployments signed by releases without placeholders need this.
    """
    return {name: text.replace("@{", "@@{") for name, text in texts.items()}


def _image(image: Image) -> str:
    tag = f":{image.tag}" if image.tag else ""
    return f"{image.reference}{tag}@{image.digest}"


def _port(port: Port) -> str:
    address = format_host_for_url(port.address)
    return revision_diff.format_port(msgspec.structs.replace(port, address=address))


def _tmpfs(mount: Tmpfs) -> str:
    size = [f"size={_size(mount.size)}"] if mount.size else []
    mode = [f"mode={mount.mode:o}"] if mount.mode else []
    options = ",".join([*size, *mode, *(["exec"] if mount.exec else [])])
    return f"{mount.target}:{options}" if options else mount.target


def _size(count: int) -> str:
    """Format a byte count in manifest syntax, without rounding."""
    if count % MIB == 0:
        return f"{count // MIB}MiB"
    return f"{count // 1000}.{count % 1000:03}KB"


def _rollout(rollout: Rollout) -> dict[str, Any]:
    table: dict[str, Any] = msgspec.to_builtins(rollout)
    table.pop("written_waves", None)
    if rollout.window:
        table["window"] = _with_templates(table["window"])
        table["window"].pop("values", None)
    limit = rollout.max_unavailable
    if not strategies.get_strategy(rollout.strategy).is_limited:
        for name in ("max_unavailable", "group_by", "waves"):
            table.pop(name, None)
        return table
    if "max_unavailable" in table or rollout.waves_by == "site":
        percentage = revision_diff.format_max_unavailable(limit)
        table["max_unavailable"] = percentage if limit.share else limit.count
    return table | {"waves": list(rollout.written_waves or _waves(rollout.waves))}


def _waves(waves: Iterable[Wave]) -> Iterable[str]:
    count = 0
    for wave in waves:
        count += len(wave.nodes)
        yield f"{wave.share * 100 / WHOLE:g}%" if wave.share else str(count)
