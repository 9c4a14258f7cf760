"""Tracks the replicas whose container actions are running or not yet visible in Podman.

A container that was just started is not visible until the containers are next listed. Until then
its replica counts as busy. Otherwise it would look stopped, and an at-most-once (``strict``)
replica would lose its lease while still running.
"""

from collections.abc import Set as AbstractSet

from msgspec import Struct, field


class InFlightActions(Struct):
    """The replicas whose container actions are running, or ended after the last Podman listing."""

    busy: set[str] = field(default_factory=set)
    """Replicas whose container actions are running."""
    _unseen: set[str] = field(default_factory=set)
    """Replicas whose actions finished after the last Podman listing began."""

    def begin(self, slot: str) -> None:
        """Record that a replica's container actions have started."""
        self.busy.add(slot)

    def end(self, slot: str) -> None:
        """Record that a replica's container actions have finished or failed."""
        self._unseen.add(slot)
        self.busy.discard(slot)

    def begin_container_listing(self) -> AbstractSet[str]:
        """Return the replicas whose finished actions will show in a Podman listing begun now."""
        return frozenset(self._unseen)

    def end_container_listing(self, observed: AbstractSet[str]) -> None:
        """Record that a Podman listing has picked up the finished actions of these replicas."""
        self._unseen -= observed

    @property
    def unsettled_replicas(self) -> frozenset[str]:
        """Return the replicas whose actions are running or not yet visible in a Podman listing."""
        return frozenset(self.busy | self._unseen)
