"""Formats edgectl's output: tables for people, and JSON with a stable schema.

The JSON fields of `ps` and `get nodes` never change. Other commands may gain fields, but never lose
any. Times are Unix timestamps in JSON, and ages in tables.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec
lazy import yaml  # type: ignore[import-untyped]

from edge.api.hub import Event
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Scope
from edge.events.query import happened_at
from edge.model import conditions
from edge.names import APPROVAL_LABEL
from edge.placement import disk_space
from edge.status import leadership
from edge.util import units
from edge.util.text_utils import escape_unprintable, pluralise, replace_unprintable, without_advice
lazy from edge.events.sentences import describe_event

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
DEGRADED_CONDITIONS = frozenset(
    {
        conditions.LOG_FORWARDING,
        conditions.UNVERIFIED,
        conditions.NOT_EXCLUSIVE,
    }
)
"""The conditions for which `ps` shows the reason of a healthy replica."""
JOB_FIELDS = (*PS_FIELDS, "reason", "job")
NODE_FIELDS = ("name", "id", "site", "labels", "state", "address", "revisions", "last_seen")
COLUMN_GAP = "  "
EMPTY_CELL = "-"
IDLE_JOB_STATES = frozenset({"ready", "done"})
"""The states of a job that is waiting for its next run."""
AGE_UNITS = ((86400, "d"), (3600, "h"), (60, "m"), (1, "s"))


def to_json(value: object) -> str:
    """Return a value as indented JSON."""
    text = msgspec.json.format(msgspec.json.encode(value), indent=2).decode()
    return escape_unprintable(text, is_json=True)


def to_yaml(value: object) -> str:
    """Return a value as YAML, with the same fields as its JSON form."""
    plain_value = msgspec.json.decode(msgspec.json.encode(value))
    text = msgspec.yaml.encode(plain_value).decode()
    if not text.replace("\n", "").isprintable():
        text = yaml.safe_dump(plain_value, allow_unicode=False, sort_keys=False)
    return text.rstrip("\n")


def to_yaml_item(value: object) -> str:
    """Return a value as an item of a YAML list, on one line."""
    return f"- {escape_unprintable(msgspec.json.encode(value).decode())}"


def to_json_line(value: object) -> str:
    """Return a value as JSON on one line, for programs that read line by line."""
    return escape_unprintable(msgspec.json.encode(value).decode(), is_json=True)


def format_table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format aligned columns; an empty cell under a title becomes a dash."""
    columns = (_column(*each) for each in zip(titles, *rows, strict=True))
    return "\n".join(COLUMN_GAP.join(line).rstrip() for line in zip(*columns, strict=True))


def pick_fields(row: object, fields: Iterable[str]) -> dict[str, Any]:
    """Return exactly these fields of a row, in this order."""
    return {field: getattr(row, field) for field in fields}


def replica_to_json(row: ReplicaRow) -> dict[str, Any]:
    """Return a replica's row for `edgectl ps -o json`; some kinds of replica add fields."""
    fields = _replica_fields(row) | {"healthy": row.is_working}
    if role := conditions.find(row, conditions.ROLE):
        in_sync = role.values.get("in_sync", "").split()
        fields |= {"role": role.code if row.state != "unknown" else "unknown", "in_sync": in_sync}
    return fields


def _replica_fields(row: ReplicaRow) -> dict[str, Any]:
    if row.rotation not in {"", "current"}:
        return pick_fields(row, (*PS_FIELDS, "reason", "rotation"))
    if row.job is None and conditions.find(row, conditions.LOG_FORWARDING):
        return pick_fields(row, (*PS_FIELDS, "reason"))
    return pick_fields(row, PS_FIELDS if row.job is None else JOB_FIELDS)


def format_replicas(
    rows: Iterable[ReplicaRow],
    now: float,
    *,
    is_wide: bool = False,
    more_columns: Mapping[str, Callable[[ReplicaRow], str]] | None = None,
) -> str:
    """Format the table of `edgectl ps`.

    The TERM column is a counter that starts at 1 and rises when a replica moves to another device.
    It is shown only in wide output, or if some replica has moved.
    """
    replica_rows = tuple(rows)
    has_terms = is_wide or any(row.term > 1 for row in replica_rows)
    reporting_sites = {row.site for row in replica_rows if row.state != "unknown"}
    columns: dict[str, Callable[[ReplicaRow], str]] = {
        "REPLICA": lambda row: f"{row.deployment}/{row.replica}",
        "REVISION": lambda row: str(row.revision),
        **({"TERM": lambda row: str(row.term or "")} if has_terms else {}),
        "NODE": lambda row: row.node,
        "SITE": lambda row: row.site,
        "STATE": format_replica_state,
        "SINCE": lambda row: format_age(row.since, now),
        "ADDRESS": lambda row: row.address,
        **({"RESTARTS": lambda row: str(row.restarts)} if is_wide else {}),
        **(more_columns or {}),
        "": lambda row: _replica_note(row, is_brief=not (is_wide or row.site in reporting_sites)),
    }
    lines = ([cell(row) for cell in columns.values()] for row in replica_rows)
    return format_table(tuple(columns), lines)


def format_nodes(rows: Iterable[NodeRow], now: float, *, is_wide: bool = False) -> str:
    """Format the table of `edgectl get nodes`; the last column explains the state."""
    titles = ("NAME", "STATE", "SITE", "LABELS", "REVISIONS", "LAST SEEN", "ADDRESS", "VERSION")
    more = ("HARDWARE", "ID") if is_wide else ()
    lines = (
        (
            row.name,
            row.state,
            row.site,
            format_labels(row.labels),
            ",".join(f"{name}:{number}" for name, number in row.revisions.items()),
            format_age(row.last_seen, now),
            row.address,
            row.version,
            *((format_hardware(row), row.id) if is_wide else ()),
            "; ".join(filter(None, (row.reason or disk_warning(row), _upgrade_note(row)))),
        )
        for row in rows
    )
    return format_table((*titles, *more, ""), lines)


def format_upgrade(row: NodeRow) -> str:
    """Describe a device's progress with the newest upgrade; "" if there is none."""
    status = row.upgrade
    if status is None or not (status.target and status.state):
        return ""
    is_undoing = status.is_revert and status.state not in {"reverted", "committed"}
    subject = "undo of upgrade" if is_undoing else "upgrade"
    reason = f": {status.reason}" if status.reason else ""
    return f"{subject} {status.target} {status.state}{reason}"


def _upgrade_note(row: NodeRow) -> str:
    is_settled = row.upgrade and row.upgrade.state in {"committed", "unaffected"}
    return "" if is_settled else format_upgrade(row)


def format_hardware(row: NodeRow) -> str:
    """Describe a device's hardware, or return "" if it has not reported any."""
    facts = row.facts
    if facts is None:
        return ""
    parts = (facts.model, facts.architecture, pluralise(facts.cpus, "cpu"))
    memory = f"{facts.memory // units.MIB} MiB"
    disk = f"{facts.disk // units.MIB} MiB free disk"
    return ", ".join(part for part in (*parts, memory, disk) if part)


def disk_warning(row: NodeRow) -> str:
    """Return the warning for a device's full disk, or "" if it has enough space."""
    facts = row.facts
    return disk_space.disk_full_warning(facts.disk, facts.disk_total) if facts else ""


def format_labels(pairs: Mapping[str, str]) -> str:
    """Format labels as ``role=sensor,floor=2``, without the reserved one for approvals."""
    return ",".join(
        f"{key}={value}" for key, value in sorted(pairs.items()) if key != APPROVAL_LABEL
    )


def format_age(at: float, now: float) -> str:
    """Format the time since ``at`` in its largest unit; "" if ``at`` is 0 (never)."""
    if not at:
        return ""
    seconds = max(0, int(now - at))
    for size, unit in AGE_UNITS:
        if seconds >= size:
            return f"{seconds // size}{unit}"
    return "0s"


def format_time(at: float) -> str:
    """Format a time in UTC, to the second; "?" if it is out of range."""
    try:
        return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M:%S")
    except OverflowError, ValueError, OSError:
        return "?"


def format_event(entry: Event, *, is_wide: bool = False) -> str:
    """Format one line of `edgectl events`; wide output has its ID and its original text."""
    at = format_time(happened_at(entry))
    if is_wide:
        return f"{entry.id:>7}  {at}  {entry.kind:12} {entry.subject:24} {entry.text}"
    return f"{at}  {entry.kind:12} {describe_event(entry)}"


def _column(title: str, *texts: str) -> list[str]:
    """Return a column's title and cells, padded to one width."""
    empty = EMPTY_CELL if title else ""
    cells = [title, *[replace_unprintable(text) or empty for text in texts]]
    width = max(map(len, cells))
    return [each.ljust(width) for each in cells]


def _replica_note(row: ReplicaRow, *, is_brief: bool) -> str:
    """Return the text of the note column for a replica: its role, problem, data and hold.

    ``is_brief`` replaces the advice on restoring a backup with a pointer to ``-o wide``. The site
    may be only offline, and then needs no restore.
    """
    if is_brief and conditions.find(row, conditions.RECOVERY, "restore"):
        return f"{without_advice(row.reason)}; `edgectl ps -o wide` shows how to recover its data"
    note = units.format_reason_with_restarts(row.reason, row.restarts)
    if row.healthy and row.state not in IDLE_JOB_STATES:
        is_rotating = row.rotation not in {"", "current"}
        is_degraded = any(each.kind in DEGRADED_CONDITIONS for each in row.conditions)
        is_delayed = conditions.delay_code(row) and row.reason
        note = row.reason if is_rotating or is_degraded or is_delayed else row.scale
    left = f"it left data behind on {row.data_left_on}" if row.data_left_on else ""
    data = "" if row.data_note in note else row.data_note
    held_at = conditions.find_value(row, conditions.HELD_PROGRAM, "revision")
    held = held_at and f"held on revision {held_at}"
    role = leadership.describe_role(row)
    role = role or conditions.find_value(row, conditions.NOT_READY, "problem")
    return "; ".join(filter(None, (role, note, data, left, held)))


def format_replica_state(row: ReplicaRow) -> str:  # noqa: PLR0911 - a table
    """Return a replica's state; ``healthy`` if it runs and passes its health check.

    An idle job is ``failed`` until a run succeeds, even if its last run was in an older revision.
    """
    if conditions.is_closed(row):
        return "closed"
    if row.state == "ready" and conditions.is_stopped(row):
        return "stopped"
    job = row.job if row.state == "ready" else None
    if job and job.outcome not in {"", "done"} and not job.turn:
        return "failed"
    if row.is_marked_unhealthy:
        return "unhealthy"
    if conditions.find(row, conditions.NOT_READY):
        return "not ready"
    if row.healthy and conditions.unverified_code(row):
        return "not verified"
    return "healthy" if row.healthy and row.state == "running" else row.state


def format_permission_scope(limits: Scope) -> str:
    """Describe the sites and labels that an operator is limited to; "" if unrestricted."""
    if limits == Scope():
        return ""
    sites = ",".join(limits.sites) or "any site"
    text = f"scope {limits.name}: {sites} {format_labels(limits.labels)}".rstrip()
    return f"{text}, with host access" if limits.host else text
