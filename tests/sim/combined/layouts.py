"""The oracle's own reading of what a layout edit is (guides/layout-edits.md)."""

from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

from edge.documents import Deployment
from edge.model import Workload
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
    has_leader: bool = False

    @property
    def has_state(self) -> bool:
        """Return whether data, a group or a lease ties the replicas to a device."""
        return bool(self.volumes) or self.is_grouped or self.failover == "strict"

    def needs_new_container(self, other: Row) -> bool:
        return replace(self, is_replicated=other.is_replicated) != other


type Layout = frozenset[Row]


def signed_row(revision: Deployment, workload: Workload) -> Row:
    group = revision.workloads if revision.together else (workload,)
    return Row(
        name=workload.name,
        separator=_separator(workload.every),
        failover=workload.failover,
        volumes=frozenset(each.source for each in workload.volumes if not each.read_only),
        is_grouped=revision.together,
        is_replicated=any(each.replicate for each in group),
        is_job=bool(workload.run),
        has_leader=bool(workload.leader),
    )


def signed_layout(revision: Deployment) -> Layout:
    return frozenset(signed_row(revision, each) for each in revision.workloads)


def is_layout_edit(before: Layout, after: Layout) -> bool:
    rows = before ^ after
    is_constrained = any(e.volumes or e.is_grouped or e.failover == "strict" for e in rows)
    changes_mode = len({(e.name, e.failover) for e in rows}) > len({e.name for e in rows})
    return is_constrained or changes_mode


def is_switch(before: Layout, after: Layout, site_size: int) -> bool:
    """Return whether a site makes a layout edit as a whole, and not each device alone."""
    old_ids = {(each.name, each.separator) for each in before}
    new_ids = {(each.name, each.separator) for each in after}
    may_rename = bool(old_ids - new_ids and new_ids - old_ids)
    is_regrouped = len({each.is_grouped for each in before | after}) > 1
    rows = before ^ after

    def needs_neighbours(row: Row) -> bool:
        has_new_mode = any(e.name == row.name and e.failover != row.failover for e in rows)
        if not (row.has_state or has_new_mode):
            return False
        is_per_device = row.separator == "@" and not row.has_leader
        is_alone = row.separator == "~" and site_size == 1
        is_pinned = row.failover == "none" and not (row.is_replicated or is_regrouped or may_rename)
        return not (is_per_device or is_alone or is_pinned)

    return any(map(needs_neighbours, rows))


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
            failover=_written_mode(each),
            volumes=frozenset(each.get("volumes", ())),
            is_grouped=bool(table.get("together")),
            is_replicated="replicate" in each,
            is_job="run" in each,
        )
        for name, each in table["workload"].items()
    )


def _written_mode(workload: dict[str, Any]) -> str:
    is_per_device = _separator(workload.get("every", "")) == "@"
    return workload.get("failover", "none" if is_per_device else "available")


def _separator(every: str) -> str:
    return {"": ".", "site": "~"}.get(every, "@")
