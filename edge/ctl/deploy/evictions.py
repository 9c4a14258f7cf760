"""Finds replicas that a label change would move away from their data."""

from collections.abc import Sequence

from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.rollout import draining
from edge.documents import Node


def by_labels(opened: Fleet, changed: Sequence[Node]) -> tuple[str, ...]:
    """Return a warning for each replica with data that the new labels evict."""
    if not changed:
        return ()
    opened.fetch("deployment/")
    known = opened.ledger.deployments
    current = device_rows.current(opened.hub.replicas(), known.values())
    views = device_rows.nodes(opened.hub.nodes(), opened.ledger)
    return draining.evicted(device_rows.with_labels(views, changed), current, known)
