"""A signed deployment as the manifest that would have it signed again.

What runs is named by its digest, so the first `apply` of it changes nothing. Devices in
the waves of a rollout are names by now; they are written as so many.
"""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
from msgspec import Struct

from edge.ctl.deploy import difference
from edge.ctl.output import toml
from edge.documents import Deployment
from edge.model import MIB, Image, Port, Tmpfs, Workload
from edge.placement import ports, slot_kinds
from edge.rollout import strategies
from edge.rollout.shapes import WHOLE, Rollout, Wave

HEAD = ("image", "disk", "qemu", "replicas", "every", "failover")
"""What stands first; the rest follows in the order of the reference."""


class Written(Struct, frozen=True, kw_only=True):
    """A manifest, and what has to lie beside it."""

    text: str
    files: Mapping[str, str]
    """Name → content."""


def manifest(found: Deployment) -> Written:
    """Return the manifest of a deployment."""
    lines, files = [f"name = {toml.text(found.name)}"], dict[str, str]()
    if found.together:
        lines.append("together = true")
    for each in found.workloads:
        names = _names(found.name, each)
        files |= {names[target]: text for target, text in each.files.items()}
        lines += ["", f"[workload.{each.name}]", *toml.lines(_workload(each, names))]
    if found.rollout is not None:
        lines += ["", "[rollout]", *toml.lines(_rollout(found.rollout))]
    return Written(text="\n".join([*lines, ""]), files=files)


def _names(deployment: str, workload: Workload) -> dict[str, str]:
    """Return a name beside the manifest for each file of a workload."""
    found: dict[str, str] = {}
    for target in sorted(workload.files):
        name = f"{deployment}-{workload.name}-{target.rpartition('/')[2]}"
        while name in found.values():
            name = f"more-{name}"
        found[target] = name
    return found


def _workload(found: Workload, names: Mapping[str, str]) -> dict[str, Any]:
    said: dict[str, Any] = {"failover": found.failover} | msgspec.to_builtins(found)
    for name in ("name", "values"):
        said.pop(name, None)
    said["image"] = _image(found.image)
    if found.disk:
        said["disk"], said["qemu"] = _image(found.disk), said.pop("image")
        said.pop("security", None)
        said["stop_after"] = found.stop_after  # a container's defaults are not its own
        if found.health:
            said["health"]["start_period"] = found.health.start_period
    if found.run:
        said["run"].pop("http_private", None)
    published = dict.fromkeys((*found.ports, *ports.of_function(found)))
    if found.every:
        said.pop("replicas", None)
        if slot_kinds.is_bound(found):
            said.pop("failover", None)
    elif found.scale:
        limits = {"min": found.replicas, "max": said.pop("scale")["max"]}
        said["replicas"] = limits | {"cpu": f"{found.scale.cpu}%"}
    else:
        said["replicas"] = found.replicas
    spelled: dict[str, Any] = {
        "ports": [_port(each) for each in published],
        "volumes": [difference.volume(each) for each in found.volumes],
        "tmpfs": [_tmpfs(each) for each in found.tmpfs],
        "serves": [difference.serve(each) for each in found.serves],
        "files": dict(names),
        "env": found.env if found.values else _escaped(found.env),
    }
    said |= {key: value for key, value in spelled.items() if value}
    return {key: said[key] for key in (*HEAD, *said) if key in said}


def _escaped(texts: Mapping[str, str]) -> dict[str, str]:
    """Return texts of a release that knew no labels in them."""
    return {name: text.replace("@{", "@@{") for name, text in texts.items()}


def _image(found: Image) -> str:
    tag = f":{found.tag}" if found.tag else ""
    return f"{found.reference}{tag}@{found.digest}"


def _port(found: Port) -> str:
    address = f"[{found.address}]" if ":" in found.address else found.address
    return difference.port(msgspec.structs.replace(found, address=address))


def _tmpfs(found: Tmpfs) -> str:
    size = [f"size={_size(found.size)}"] if found.size else []
    mode = [f"mode={found.mode:o}"] if found.mode else []
    options = ",".join([*size, *mode, *(["exec"] if found.exec else [])])
    return f"{found.target}:{options}" if options else found.target


def _size(count: int) -> str:
    """Return bytes as a manifest has them, to the last one."""
    if count % MIB == 0:
        return f"{count // MIB}MiB"
    return f"{count // 1000}.{count % 1000:03}KB"


def _rollout(found: Rollout) -> dict[str, Any]:
    said: dict[str, Any] = msgspec.to_builtins(found)
    limit = found.max_unavailable
    if not strategies.of(found.strategy).is_limited:
        for name in ("max_unavailable", "group_by", "waves"):
            said.pop(name, None)
        return said
    if "max_unavailable" in said:
        said["max_unavailable"] = (
            difference.limit(limit) if limit.share else limit.count
        )
    return said | {"waves": [*_waves(found.waves)]}


def _waves(waves: Iterable[Wave]) -> Iterable[str]:
    count = 0
    for each in waves:
        count += len(each.nodes)
        yield f"{each.share * 100 / WHOLE:g}%" if each.share else str(count)
