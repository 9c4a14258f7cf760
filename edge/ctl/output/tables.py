"""What edgectl prints, as text: tables for people, JSON whose shape is a promise.

`ps` and `get nodes` have exactly the fields of the issue they were promised in; fields
are added to other shapes, never taken away. Times are seconds since the epoch in JSON
and ages in tables.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from edge.api.hub import Event
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.output import units
from edge.documents import Scope
from edge.events.sought import happened_at
from edge.legible import counted, plain
from edge.model import MIB
from node.device import disk_space

PS_FIELDS = (
    "deployment",
    "workload",
    "replica",
    "revision",
    "node",
    "site",
    "state",
    "healthy",
    "address",
    "since",
)
JOB_FIELDS = (*PS_FIELDS, "reason", "job")
NODE_FIELDS = (
    "name",
    "id",
    "site",
    "labels",
    "state",
    "address",
    "revisions",
    "last_seen",
)
GAP = "  "
NOTHING = "-"
BETWEEN_RUNS = frozenset({"ready", "done"})
"""States of work that ends: when it runs next, and how it went, is worth a word."""
UNITS = ((86400, "d"), (3600, "h"), (60, "m"), (1, "s"))


def to_json(value: object) -> str:
    """Return a value as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(value), indent=2).decode()


def to_yaml(value: object) -> str:
    """Return a value as YAML, with the fields that it has as JSON."""
    import msgspec.yaml

    plain_value = msgspec.json.decode(msgspec.json.encode(value))
    return msgspec.yaml.encode(plain_value).decode().rstrip("\n")


def to_line(value: object) -> str:
    """Return a value as JSON on one line, for programs that read line by line."""
    return msgspec.json.encode(value).decode()


def table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return aligned columns; what is empty under a title is a dash."""
    columns = (_column(*each) for each in zip(titles, *rows, strict=True))
    return "\n".join(GAP.join(line).rstrip() for line in zip(*columns, strict=True))


def picked(row: object, fields: Iterable[str]) -> dict[str, Any]:
    """Return exactly these fields of a row, in this order."""
    return {field: getattr(row, field) for field in fields}


def replica(row: ReplicaRow) -> dict[str, Any]:
    """Return a row of `edgectl ps` for programs; that of a service never changes."""
    return picked(row, PS_FIELDS if row.job is None else JOB_FIELDS)


def replicas(rows: Iterable[ReplicaRow], now: float, *, is_wide: bool = False) -> str:
    """Return `edgectl ps` for people; the reason stands where there is one.

    A term above 1 says that a replica changed hands; where none did, there is no such
    column.
    """
    found = tuple(rows)
    has_terms = is_wide or any(row.term > 1 for row in found)
    columns: dict[str, Callable[[ReplicaRow], str]] = {
        "REPLICA": lambda row: f"{row.deployment}/{row.replica}",
        "REVISION": lambda row: str(row.revision),
        **({"TERM": lambda row: str(row.term or "")} if has_terms else {}),
        "NODE": lambda row: row.node,
        "SITE": lambda row: row.site,
        "STATE": _state,
        "SINCE": lambda row: age(row.since, now),
        "ADDRESS": lambda row: row.address,
        **({"RESTARTS": lambda row: str(row.restarts)} if is_wide else {}),
        "": _why,
    }
    lines = ([cell(row) for cell in columns.values()] for row in found)
    return table(tuple(columns), lines)


def nodes(rows: Iterable[NodeRow], now: float, *, is_wide: bool = False) -> str:
    """Return `edgectl get nodes` for people; the reason of a state behind it all."""
    titles = ("NAME", "STATE", "SITE", "LABELS", "HOLDS", "LAST SEEN", "ADDRESS")
    more = ("VERSION", "HARDWARE", "ID") if is_wide else ()
    lines = (
        (
            *_node(row, now),
            *((row.version, hardware(row), row.id) if is_wide else ()),
            row.reason or fullness(row),
        )
        for row in rows
    )
    return table((*titles, *more, ""), lines)


def hardware(row: NodeRow) -> str:
    """Return what a device is made of, "" while it did not say."""
    facts = row.facts
    if facts is None:
        return ""
    parts = (facts.model, facts.architecture, counted(facts.cpus, "cpu"))
    memory, disk = f"{facts.memory // MIB} MiB", f"{facts.disk // MIB} MiB free disk"
    return ", ".join(part for part in (*parts, memory, disk) if part)


def fullness(row: NodeRow) -> str:
    """Return what a full disk means for a device, "" while it has room."""
    facts = row.facts
    return disk_space.fullness(facts.disk, facts.disk_total) if facts else ""


def labels(found: Mapping[str, str]) -> str:
    """Return labels as people write them: ``role=sensor,floor=2``."""
    return ",".join(f"{key}={value}" for key, value in sorted(found.items()))


def age(at: float, now: float) -> str:
    """Return how long ago, in its largest unit; "" for never."""
    if not at:
        return ""
    seconds = max(0, int(now - at))
    for size, unit in UNITS:
        if seconds >= size:
            return f"{seconds // size}{unit}"
    return "0s"


def moment(at: float) -> str:
    """Return an instant in UTC, to the second; "?" for one no calendar has."""
    try:
        return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M:%S")
    except (OverflowError, ValueError, OSError):
        return "?"


def event(found: Event, *, is_wide: bool = False) -> str:
    """Return one line of `edgectl events`; the wide one begins with its number."""
    at = moment(happened_at(found))
    line = f"{at}  {found.kind:12} {found.subject:24} {found.text}"
    return f"{found.id:>7}  {line}" if is_wide else line


def _column(title: str, *texts: str) -> list[str]:
    """Return a title and what stands under it, all of one width."""
    empty = NOTHING if title else ""
    cells = [title, *[plain(text) or empty for text in texts]]
    width = max(map(len, cells))
    return [each.ljust(width) for each in cells]


def _why(row: ReplicaRow) -> str:
    note = units.restarted(row.reason, row.restarts)
    if row.healthy and row.state not in BETWEEN_RUNS:
        note = row.scale
    left = f"its data was left behind on {row.data_left_on}" if row.data_left_on else ""
    return "; ".join(filter(None, (note, left)))


def _state(row: ReplicaRow) -> str:
    return "healthy" if row.healthy and row.state == "running" else row.state


def _node(row: NodeRow, now: float) -> tuple[str, ...]:
    holds = ",".join(f"{name}:{number}" for name, number in row.revisions.items())
    return (
        row.name,
        row.state,
        row.site,
        labels(row.labels),
        holds,
        age(row.last_seen, now),
        row.address,
    )


def scope(found: Scope) -> str:
    """Return a scope as people read it; "" is everything."""
    if found == Scope():
        return ""
    sites = ",".join(found.sites) or "any site"
    said = f"scope {found.name}: {sites} {labels(found.labels)}".rstrip()
    return f"{said}, and devices themselves" if found.host else said
