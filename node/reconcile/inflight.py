"""Tracks the slots with actions in progress or with results not yet observed.

A container that was just started is not visible until the next observation. Until then
its slot counts as busy. Otherwise it would look stopped, and a running ``strict``
replica would release its lease.
"""

from collections.abc import Set as AbstractSet

from msgspec import Struct, field


class InFlightActions(Struct):
    """The slots whose action chains are running or not yet observed."""

    busy: set[str] = field(default_factory=set)
    """Slots with a running chain."""
    _unseen: set[str] = field(default_factory=set)
    """Slots whose chain finished after the last observation began."""

    def begin(self, slot: str) -> None:
        """Record that a slot's chain has started."""
        self.busy.add(slot)

    def end(self, slot: str) -> None:
        """Record that a slot's chain has finished or failed."""
        self._unseen.add(slot)
        self.busy.discard(slot)

    def begin_observation(self) -> AbstractSet[str]:
        """Return the slots whose results an observation starting now will include."""
        return frozenset(self._unseen)

    def end_observation(self, observed: AbstractSet[str]) -> None:
        """Record that an observation of these slots has completed."""
        self._unseen -= observed

    @property
    def uncertain(self) -> frozenset[str]:
        """Return the slots whose actual state is not known for certain."""
        return frozenset(self.busy | self._unseen)
