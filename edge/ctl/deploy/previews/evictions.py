"""Finds replicas that a label change would move away from their data."""

from collections.abc import Sequence

from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.rollout import drain_status
from edge.documents import Node


def label_eviction_warnings(fleet: Fleet, changed: Sequence[Node]) -> tuple[str, ...]:
    """Return a warning for each replica that a label change would move away from its data."""
    if not changed:
        return ()
    known = fleet.snapshot.deployments()
    current = device_rows.current_replica_assignments(fleet.snapshot.replicas(), known.values())
    views = device_rows.scheduler_views(fleet.snapshot.nodes(), fleet.ledger)
    relabelled = device_rows.with_signed_labels(views, changed)
    return drain_status.eviction_warnings(relabelled, current, known)
