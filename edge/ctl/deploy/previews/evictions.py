"""Finds replicas that a label change would move away from their data."""

from collections.abc import Sequence

from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.rollout import drain_status
from edge.documents import Node


def label_eviction_warnings(opened: Fleet, changed: Sequence[Node]) -> tuple[str, ...]:
    """Return a warning for each replica that a label change would move away from its data."""
    if not changed:
        return ()
    opened.fetch("deployment/")
    known = opened.ledger.deployments
    current = device_rows.current_replica_assignments(opened.hub.replicas(), known.values())
    views = device_rows.scheduler_views(opened.hub.nodes(), opened.ledger)
    relabelled = device_rows.with_signed_labels(views, changed)
    return drain_status.eviction_warnings(relabelled, current, known)
