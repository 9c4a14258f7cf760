"""Builds the dashboard's summary of each replica, with its status badge.

While a replica moves, two devices briefly have it; the device that serves traffic is shown. A dead
device's replica is down unless it failed over. An offline or sick device's replica may still be
running.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from edge.api.alerts import AlertRow
from edge.api.nodes import ReplicaRow
from edge.health import Kind, Problem
from edge.health.replicas import FAILURE_KINDS
from edge.model import conditions
from edge.status import leadership
from edge.status.running_revisions import KeptRevisions, running_number
from hub.dashboard.model.badges import DEVICE_BADGES, REPLICA_BADGES, Badge

REPLICA_LABELS: dict[Badge, str] = {
    "ok": "healthy",
    "busy": "in transition",
    "isolated": "isolated",
    "offline": "offline",
    "closed": "closed",
    "wait": "waiting",
    "inactive": "inactive",
    "down": "down",
}
"""Replica badge → label, healthiest first."""
BADGES_HEALTHIEST_FIRST = tuple(REPLICA_LABELS)


class ReplicaSummary(Struct, frozen=True, kw_only=True, gc=False):
    """One replica on its current device, with its status badge."""

    row: ReplicaRow
    badge: Badge
    revision: int = 0
    """The revision whose container runs, as `edgectl ps -o wide` shows it; 0 if none does."""
    is_failing: bool = False
    """Whether it was started and does not work, as opposed to being lost with its device."""

    @property
    def name(self) -> str:
        """Return the replica's display name, without its ``@device`` suffix."""
        return f"{self.row.deployment}/{self.row.replica.partition('@')[0]}"

    @property
    def workload(self) -> str:
        """Return the replica's workload, as ``deployment/workload``."""
        return f"{self.row.deployment}/{self.row.workload}"

    @property
    def state(self) -> str:
        """Return the status text that is shown next to the replica's badge."""
        if self.badge == "offline" and conditions.find(self.row, conditions.MAY_SERVE):
            return "unknown"
        if self.badge == "busy" and self.row.state == "pulling":
            return "downloading"
        return "not verified" if self.is_unverified else REPLICA_LABELS[self.badge]

    @property
    def role(self) -> str:
        """Return the replica's role in its leader election, such as "standby, in sync".

        The result is "" if the workload has no ``leader``, or the role is unknown.
        """
        return leadership.describe_role(self.row)

    @property
    def is_unverified(self) -> bool:
        return self.badge == "ok" and bool(conditions.unverified_code(self.row))

    @property
    def is_bound(self) -> bool:
        """Return whether the replica is tied to one device and never fails over."""
        return "@" in self.row.replica


def summarise_replicas(
    rows: Iterable[ReplicaRow],
    states: Mapping[str, str],
    problems: Sequence[Problem],
    alerts: Iterable[AlertRow] = (),
    kept: Mapping[str, KeptRevisions] | None = None,
) -> dict[str, ReplicaSummary]:
    """Return a summary of each scheduled replica, by ID.

    ``states`` has the devices' states, and ``kept`` each deployment's stored revisions.
    """
    failing = {(e.subject.slot, e.subject.node) for e in problems if e.kind in FAILURE_KINDS}
    down = failing | _replicas_in_outages(problems, alerts)
    best: dict[str, ReplicaSummary] = {}
    wanted: set[str] = set()
    for row in rows:
        if not row.node and states.get(row.replica.partition("@")[2]) == "pending":
            continue  # an unapproved device's replicas are not missing
        badge: Badge = "down" if (row.slot, row.node) in down else _badge(row, states)
        replica = ReplicaSummary(
            row=row,
            badge=badge,
            revision=running_number(row, kept.get(row.deployment, {}) if kept else {}),
            is_failing=(row.slot, row.node) in failing,
        )
        if row.wanted:
            wanted.add(row.slot)
        before = best.get(row.slot)
        if before is None or _rank(replica) < _rank(before):
            best[row.slot] = replica
    return {slot: replica for slot, replica in best.items() if slot in wanted}


def _replicas_in_outages(
    problems: Sequence[Problem], alerts: Iterable[AlertRow]
) -> set[tuple[str, str]]:
    """Return the ID and device of each replica whose outage is certain or has raised an alert."""
    alerting = {(each.kind, name) for each in alerts for name in each.subjects}
    down: set[tuple[str, str]] = set()
    for outage in problems:
        is_alerting = (outage.kind.alert, outage.subject.name) in alerting
        if outage.kind is Kind.WORKLOAD_NOT_READY or (
            is_alerting and outage.kind is Kind.WORKLOAD_DOWN
        ):
            down.update((row.slot, row.node) for row in outage.replicas)
    return down


def _rank(replica: ReplicaSummary) -> tuple[bool, int, int]:
    """Rank the healthiest first. A standby that still waits does not hide the assigned replica."""
    is_standby = replica.badge == "wait" and not replica.row.wanted
    return is_standby, BADGES_HEALTHIEST_FIRST.index(replica.badge), -replica.row.term


def _badge(row: ReplicaRow, states: Mapping[str, str]) -> Badge:
    if not row.node:
        return "closed" if conditions.is_closed(row) else "down"
    if conditions.find(row, conditions.NOT_READY):
        return "busy"
    if row.healthy or row.state == "failed":  # a function's failed run that is tolerated
        return "ok"
    if row.state != "unknown":
        return REPLICA_BADGES.get(row.state, "offline")
    badge = DEVICE_BADGES.get(states.get(row.node, ""), "offline")
    if badge != "isolated" and conditions.find(row, conditions.MAY_SERVE):
        return "offline"
    return {"warning": "down", "ok": "offline", "new": "offline"}.get(badge, badge)  # type: ignore[return-value]
