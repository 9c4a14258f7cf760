"""Keeps the revisions named in ownership claims, for use where a revision record is missing.

`node.rollout.older_releases.inferred_revisions` says when a record is missing, and reads these.
"""

from edge.names import Slot
from node.desired.agent import Agent
from node.failover.owners import OwnershipTable
from node.rollout.older_releases.inferred_revisions import superseded_announcements


def forget_outdated(agent: Agent, ownership: OwnershipTable) -> None:
    """Forget a claim's superseded revision once this device runs the replica at another one.

    Otherwise a takeover could restore the old revision.
    """
    for slot, version in superseded_announcements(agent.ledger, ownership.versions).items():
        if agent.assigned_revision(slot) not in {0, version}:
            del ownership.versions[Slot(slot)]
