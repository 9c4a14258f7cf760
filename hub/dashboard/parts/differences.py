"""What is new in a version of a deployment, field by field."""

from collections.abc import Iterator, Mapping

import msgspec
from msgspec import Struct

from edge.documents import Deployment
from edge.legible import line
from edge.model import MIB, Image, Workload

GIB = 1024 * MIB
VALUE_MAX = 120
BEFORE_MAX = 20
"""Characters of a long value that are shown before the first new one."""
SIZES = frozenset({"memory", "size", "ephemeral_storage", "shm_size"})
"""Fields that are bytes."""
DIGEST_SHOWN = slice(7, 13)
"""Of ``sha256:…``: enough to tell two apart."""


class Difference(Struct, frozen=True, kw_only=True):
    """A field of a workload; "" is a value that is not set."""

    workload: str
    field: str
    before: str
    after: str


def of(before: Deployment | None, after: Deployment) -> tuple[Difference, ...]:
    """Return what changed between two versions, by workload and field."""
    old = {each.name: _fields(each) for each in before.workloads} if before else {}
    new = {each.name: _fields(each) for each in after.workloads}
    return tuple(
        _difference(name, field, was, now)
        for name in sorted(old.keys() | new.keys())
        for field in sorted(old.get(name, {}).keys() | new.get(name, {}).keys())
        for was in [old.get(name, {}).get(field, "")]
        for now in [new.get(name, {}).get(field, "")]
        if was != now
    )


def _difference(workload: str, field: str, was: str, now: str) -> Difference:
    """Return a difference of which something is seen, however long the values are."""
    pairs = enumerate(zip(was, now, strict=False))
    same = next((at for at, (a, b) in pairs if a != b), min(len(was), len(now)))
    begins = same - BEFORE_MAX if same > VALUE_MAX // 2 else 0
    front = "…" if begins else ""
    before, after = (
        line(f"{front}{each[begins:]}" if each else "", at_most=VALUE_MAX)
        for each in (was, now)
    )
    return Difference(workload=workload, field=field, before=before, after=after)


def _fields(workload: Workload) -> dict[str, str]:
    """Return what a person wrote, without what everybody has."""
    told = msgspec.to_builtins(workload)
    usual = msgspec.to_builtins(Workload(name=workload.name, image=workload.image))
    told["image"] = _image(workload.image)
    if workload.disk:
        told["disk"], told["qemu"] = _image(workload.disk), told.pop("image")
    return {
        field: value
        for field, value in _flat("", told)
        if value != dict(_flat("", usual)).get(field)
    }


def _image(image: Image) -> str:
    tag = f":{image.tag}" if image.tag else ""
    name = image.reference.rpartition("/")[2]
    return f"{name}{tag} {image.digest[DIGEST_SHOWN]}"


def _flat(path: str, value: object) -> Iterator[tuple[str, str]]:
    """Yield every value with the way to it: ``resources.memory``."""
    match value:
        case Mapping():
            for key, inner in value.items():
                yield from _flat(f"{path}.{key}" if path else str(key), inner)
        case list() | tuple():
            yield path, ", ".join(map(_spelled, value))
        case None:
            pass
        case int() if path.rpartition(".")[2] in SIZES:
            yield path, _size(value)
        case _:
            yield path, _spelled(value)


def _size(count: int) -> str:
    """Return bytes as a manifest has them: ``64MiB``."""
    units = ((GIB, "GiB"), (MIB, "MiB"), (1024, "KiB"))
    exact = (f"{count // unit}{name}" for unit, name in units if count % unit == 0)
    return next(exact, str(count)) if count else "0"


def _spelled(value: object) -> str:
    match value:
        case bool():
            return "yes" if value else "no"
        case Mapping():
            return " ".join(f"{k}={_spelled(v)}" for k, v in value.items())
        case _:
            return str(value)
