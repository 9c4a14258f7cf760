"""What differs between two versions of a deployment, field by field.

Paths are those of the manifest (``resources.memory``), values are spelled as one would
write them there; an image is its tag and the start of its digest. Nothing that differs
is left out: where two values would look alike, both are shown as they are signed.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import Any, Literal

import msgspec

from edge.ctl.output import units
from edge.documents import Deployment
from edge.legible import counted, few
from edge.model import Image, Port, Serve, Tmpfs, Ulimit, Volume, Workload
from edge.rollout.shapes import WHOLE, Limit, Rollout, Wave

Kind = Literal["added", "removed", "changed"]
DIGITS = 12  # of a digest: enough to compare by eye
ROLLOUT = "[rollout]"
TOGETHER = "together"
FILES = "files."
WRITTEN = {"scale.max": "replicas.max", "scale.cpu": "replicas.cpu"}
"""Fields that a manifest has under another name."""


class Field(msgspec.Struct, frozen=True, kw_only=True):
    """One field that differs; "" where it says nothing."""

    path: str
    before: str = ""
    after: str = ""


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """A workload that differs, or what is said of all (`ROLLOUT`, `TOGETHER`)."""

    name: str
    kind: Kind
    fields: tuple[Field, ...] = ()


def between(before: Deployment | None, after: Deployment) -> tuple[Part, ...]:
    """Return what differs, workloads by name; nothing when there was no version."""
    if before is None:
        return ()
    old = {each.name: each for each in before.workloads}
    new = {each.name: each for each in after.workloads}
    parts = [
        _part(name, old.get(name), new.get(name))
        for name in sorted(old.keys() | new.keys())
        if old.get(name) != new.get(name)
    ]
    if before.together != after.together:
        kind: Kind = "added" if after.together else "removed"
        parts.append(Part(name=TOGETHER, kind=kind))
    if before.rollout != after.rollout:
        parts.append(_part(ROLLOUT, before.rollout, after.rollout))
    return tuple(parts)


def fields(old: object, new: object, *, is_verbatim: bool = False) -> tuple[Field, ...]:
    """Return the fields that differ between two structs of one type; None is empty.

    With ``is_verbatim``, strings are not quoted and files are shown by their content.
    """
    before, after = _flat(old), _flat(new)
    return tuple(
        _field(path, before.get(path), after.get(path), is_verbatim=is_verbatim)
        for path in sorted(before.keys() | after.keys())
        if before.get(path) != after.get(path)
    )


def image(found: Image) -> str:
    """Return an image as people know it: ``web:2 (1f2e3d4c5b6a)``."""
    name = found.reference.rpartition("/")[2]
    tag = f":{found.tag}" if found.tag else ""
    return f"{name}{tag} ({_short(found.digest)})"


def port(found: Port) -> str:
    """Return a published port as a manifest has it."""
    address = f"{found.address}:" if found.address else ""
    protocol = "" if found.protocol == "tcp" else f"/{found.protocol}"
    return f"{address}{found.host}:{found.container}{protocol}"


def host_port(found: Port) -> str:
    """Return the device's side of a published port: ``8095``, ``127.0.0.1:8095``."""
    address = f"[{found.address}]" if ":" in found.address else found.address
    return f"{address}:{found.host}" if address else str(found.host)


def serve(found: Serve) -> str:
    """Return a port that is served as a manifest has it."""
    return f"{found.port}{'' if found.protocol == 'tcp' else '/udp'}"


def volume(found: Volume) -> str:
    """Return a volume as a manifest has it."""
    if found.size:
        return f"{found.source}:{units.size(found.size)}"
    return f"{found.source}:{found.target}{':ro' if found.read_only else ''}"


def tmpfs(found: Tmpfs) -> str:
    """Return a folder in memory as a manifest has it."""
    size = f"size={units.size(found.size)}" if found.size else ""
    mode = f"mode={found.mode:o}" if found.mode else ""
    options = ",".join(filter(None, (size, mode, "exec" if found.exec else "")))
    return f"{found.target}:{options}" if options else found.target


def ulimit(found: Ulimit) -> str:
    """Return a limit of processes as a manifest has it."""
    if found.soft == found.hard:
        return str(found.soft)
    return f"{{ soft = {found.soft}, hard = {found.hard} }}"


def wave(found: Wave) -> str:
    """Return a wave: the devices it names, then the share it reaches."""
    names = few(found.nodes)
    share = f"{units.number(found.share * 100 / WHOLE)}%" if found.share else ""
    return " and ".join(part for part in (names, share) if part) or "nobody"


def limit(found: Limit) -> str:
    """Return a limit: a count, or a share."""
    if found.share:
        return f"{units.number(found.share * 100 / WHOLE)}%"
    return str(found.count)


def _part(
    name: str, old: Workload | Rollout | None, new: Workload | Rollout | None
) -> Part:
    if old is None or new is None:
        kind: Kind = "added" if old is None else "removed"
        return Part(name=name, kind=kind)
    return Part(name=name, kind="changed", fields=fields(old, new))


def _field(path: str, old: object, new: object, *, is_verbatim: bool) -> Field:
    before, after = (
        value if is_verbatim and isinstance(value, str) else _text(path, value)
        for value in (old, new)
    )
    if before == after:
        before, after = _exact(old), _exact(new)
    return Field(path=WRITTEN.get(path, path), before=before, after=after)


def _exact(value: object) -> str:
    return "" if value is None else msgspec.json.encode(value).decode()


def _flat(value: object, prefix: str = "") -> dict[str, object]:
    """Return path → value for everything that is no table itself."""
    found: dict[str, object] = {}
    for name, each in _entries(value):
        path = f"{prefix}{name}"
        is_table = isinstance(each, msgspec.Struct | dict)
        if is_table and type(each) not in TEXTS:
            found |= _flat(each, f"{path}.")
        else:
            found[path] = each
    if isinstance(value, Workload) and value.disk:
        found["qemu"] = found.pop("image")
    return found


def _entries(value: object) -> Iterator[tuple[str, object]]:
    if isinstance(value, msgspec.Struct):
        names = (each.name for each in msgspec.structs.fields(value))
        yield from ((name, getattr(value, name)) for name in names)
    elif isinstance(value, Mapping):
        yield from value.items()


def _text(path: str, value: object) -> str:
    """Return a value as a manifest spells it, "" for none."""
    if value is None or value in ((), ""):
        return '""' if value == "" and path.partition(".")[0] in TABLES else ""
    if path.startswith(FILES):
        return _file(str(value))
    spell = PATHS.get(path) or TEXTS.get(type(value))
    if spell is not None:
        return spell(value)
    if isinstance(value, tuple):
        return f"[{', '.join(_text('', each) for each in value)}]"
    return _exact(value)


def _file(text: str) -> str:
    """Return a file of the manifest by its size, and by what tells two apart."""
    digest = hashlib.sha256(text.encode()).hexdigest()[:DIGITS]
    return f"{counted(text.count(chr(10)), 'line')} ({digest})"


def _short(digest: str) -> str:
    return digest.partition(":")[2][:DIGITS]


def _unless_zero(spell: Callable[[Any], str]) -> Callable[[Any], str]:
    """Return the speller of a limit of which 0 means none."""
    return lambda value: spell(value) if value else ""


TABLES = frozenset({"env", "require", "prefer", "secrets"})
"""Whose entries may be empty and are entries all the same."""
TEXTS: Mapping[type, Callable[[Any], str]] = MappingProxyType(
    {
        Image: image,
        Port: port,
        Serve: serve,
        Volume: volume,
        Tmpfs: tmpfs,
        Ulimit: ulimit,
        Wave: wave,
        Limit: limit,
    }
)
PATHS: Mapping[str, Callable[[Any], str]] = MappingProxyType(
    {
        "resources.memory": _unless_zero(units.size),
        "resources.ephemeral_storage": _unless_zero(units.size),
        "shm_size": _unless_zero(units.size),
        "log.size": _unless_zero(units.size),
        "resources.cpus": _unless_zero(units.number),
        "scale.cpu": "{}%".format,
        "lease": units.duration,
        "stop_after": units.duration,
        "health.every": units.duration,
        "health.timeout": units.duration,
        "health.start_period": units.duration,
        "healthy_for": units.duration,
        "progress_deadline": units.duration,
        "keep_for": units.duration,
        "window.lasts": units.duration,
        "window.spread": units.duration,
    }
)
