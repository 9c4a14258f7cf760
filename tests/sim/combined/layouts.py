"""The oracle's own reading of what a layout edit is (guides/layout-edits.md)."""

from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from tests.sim.combined.script import Command, Script


@dataclass(frozen=True, kw_only=True)
class Row:
    """One workload's part of a layout."""

    name: str
    separator: str
    """The kind of its replica IDs: "." if numbered, "~" for each site, "@" for each device."""
    failover: str
    volumes: frozenset[str]
    is_grouped: bool
    is_replicated: bool
    is_job: bool


type Layout = frozenset[Row]


def is_layout_edit(before: Layout, after: Layout) -> bool:
    rows = before ^ after
    is_constrained = any(e.volumes or e.is_grouped or e.failover == "strict" for e in rows)
    changes_mode = len({(e.name, e.failover) for e in rows}) > len({e.name for e in rows})
    return is_constrained or changes_mode


def has_layout_edit(script: Script) -> bool:
    """Judge by the manifests of a script, without playing it."""
    tables = [e.manifest for e in script.steps if isinstance(e, Command) and e.manifest]
    tables.sort(key=lambda each: each["name"])
    return any(
        is_layout_edit(_written_layout(before), _written_layout(after))
        for before, after in pairwise(tables)
        if before["name"] == after["name"]
    )


def _written_layout(table: dict[str, Any]) -> Layout:
    return frozenset(
        Row(
            name=name,
            separator=_separator(each.get("every", "")),
            failover=each.get("failover", "available"),
            volumes=frozenset(each.get("volumes", ())),
            is_grouped=bool(table.get("together")),
            is_replicated="replicate" in each,
            is_job="run" in each,
        )
        for name, each in table["workload"].items()
    )


def _separator(every: str) -> str:
    return {"": ".", "site": "~"}.get(every, "@")
