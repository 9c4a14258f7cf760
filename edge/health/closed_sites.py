"""Excuses the problems that a device has only because its site is closed.

The hub decides which devices are closed (`hub.fleet.closed_sites`). An excused problem becomes
``uncertain``: no view shows it and it starts no alert, but an alert from the day stays active.
Faults that being off does not explain, such as diverged data or a full disk, are never excused.
"""

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.health.problems import Kind, Problem
from edge.health.rows import FleetRows
from edge.model import conditions
from edge.util.units import MINUTE

DEVICE_SYMPTOMS = frozenset(
    {
        Kind.DEVICE_UNAVAILABLE,
        Kind.DEVICE_DEAD,
        Kind.DEVICE_OFFLINE,
        Kind.DEVICE_REBOOTING,
        Kind.CLOCK_WRONG,
        Kind.REDUNDANCY_LOST,
        Kind.BACKUP_STALE,
    }
)
"""Excused if the problem's own device is closed."""
REPLICA_SYMPTOMS = frozenset(
    {
        Kind.WORKLOAD_DOWN,
        Kind.WORKLOAD_STARTING,
        Kind.WORKLOAD_NOT_READY,
        Kind.REPLICA_UNREACHABLE,
        Kind.REPLICA_PENDING,
        Kind.REPLICA_UNSCHEDULABLE,
        Kind.JOB_MISSED,
    }
)
"""Excused if each of the problem's replicas is on a closed device, or may be waiting for one."""
SITE_SYMPTOMS = frozenset(
    {
        Kind.ADDRESS_DOWN,
        Kind.ADDRESS_STANDBY_MISSING,
        Kind.QUORUM_LOST,
        Kind.REPLICATION_LAG,
        Kind.NO_COPY,
        Kind.FIRST_SYNC,
        Kind.SWITCH_WAITING,
        Kind.SWITCH_BLOCKED,
    }
)
"""Excused if any device of the problem's site is closed."""
MADE_UP_KINDS = frozenset({Kind.JOB_MISSED, Kind.BACKUP_STALE})
CATCH_UP_TIME = 15 * MINUTE
"""Seconds that a site gets to make up its jobs and backups, after a device was switched on."""
FAULT_STATES = conditions.FAILING_STATES | {"unknown"}


def excuse(problem: Problem, rows: FleetRows) -> Problem:
    """Return the problem, as ``uncertain`` if a closed site explains it."""
    if not (_is_catching_up(problem, rows) or (rows.closed_sites and _is_symptom(problem, rows))):
        return problem
    # The alert of a replica that was failing before its site closed must stay active, too.
    kind = Kind.REPLICA_PENDING if problem.kind is Kind.REPLICA_UNREACHABLE else problem.kind
    return replace(problem, kind=kind, severity="uncertain")


def _is_catching_up(problem: Problem, rows: FleetRows) -> bool:
    is_made_up = problem.kind in MADE_UP_KINDS
    return is_made_up and rows.now < rows.switched_on_at(problem.subject.site) + CATCH_UP_TIME


def _is_symptom(problem: Problem, rows: FleetRows) -> bool:
    if problem.kind in DEVICE_SYMPTOMS:
        return rows.is_closed(problem.subject.node)
    if problem.kind is Kind.UPGRADE_STUCK:  # unless the upgrade itself may have taken it down
        node = problem.subject.node
        return rows.is_closed(node) and rows.devices[node].is_shut_down
    if problem.kind in REPLICA_SYMPTOMS:
        return bool(problem.replicas) and all(awaits_opening(e, rows) for e in problem.replicas)
    return problem.kind in SITE_SYMPTOMS and problem.subject.site in rows.closed_sites


def awaits_opening(row: ReplicaRow, rows: FleetRows) -> bool:
    """Return whether a replica is on a closed device, or has no fault and may wait for one."""
    if conditions.is_closed(row):
        return True
    is_faulty = row.state in FAULT_STATES or row.is_marked_unhealthy
    return not is_faulty and row.site in rows.closed_sites
