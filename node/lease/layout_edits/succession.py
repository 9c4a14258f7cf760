"""Keeps a ``strict`` replica and its predecessor, as before a rename, from running at once.

Invariant: two replicas that exclude each other (`edge.placement.layout_edits.renames`) never have
leases at the same time at one site.

- A request carries the outline of the revision that its replica runs, and the voter keeps that
  with its promise. So a voter needs neither revision, and no document of the hub has any influence.
- A voter begins no promise while it has one for an excluded replica, even to the same device. Any
  two majorities share a voter. One that has lost its promises abstains, as for a single replica.
- The rule is symmetric, and compares any two revisions. It therefore also covers a rollback, a
  chain of renames, and a deployment that was deleted in between.
- A promise that stands is always renewed, so a successor never makes the guard kill a container.
  The predecessor's device stops it, and then releases the lease
  (`node.failover.layout_edits.successors`).

Releases up to 0.4.0 neither send nor compare outlines. The invariant needs all of a site's devices.
"""

from collections.abc import Mapping

from msgspec import Struct

from edge.names import Slot
from edge.placement.layout_edits.renames import RevisionOutline, exclude_each_other

RELEASE_PROPAGATION_DELAY = 0.05
"""Seconds that a successor allows for its predecessor's release to reach the other voters."""


class Succession(Struct, frozen=True, kw_only=True):
    """What a device's lease manager must know about renamed replicas."""

    outlines: Mapping[Slot, RevisionOutline] = {}
    outgoing: frozenset[Slot] = frozenset()
    """The predecessors whose leases are renewed until their containers have stopped."""
    retired: frozenset[Slot] = frozenset()
    """The stopped replicas that must not have a lease, because it would block another one."""
    prepared: frozenset[Slot] = frozenset()
    """The replicas that are ready for their predecessors to stop."""


def find_excluding_replica(
    slot: str, outline: RevisionOutline, promised: Mapping[str, RevisionOutline | None]
) -> str:
    """Return the predecessor or successor of ``slot`` that was promised a lease, or ""."""
    others = ((other, each) for other, each in promised.items() if each)
    return min((e[0] for e in others if exclude_each_other((slot, outline), e)), default="")
