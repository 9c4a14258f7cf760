"""The history of a unit's data, which shows whether a copy may be overwritten.

Each time a device begins to write from a copy, a new *epoch* begins. Syncs are numbered within an
epoch. Data descends from a copy if everything in that copy was also in the data's own past.
"""

from typing import Annotated

from msgspec import Meta, Struct

from edge.names import Counter

MAX_ANCESTORS = 32
"""A copy that is more epochs behind counts as diverged, which errs on the side of keeping it."""
EpochId = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]


class Position(Struct, frozen=True, array_like=True):
    """One snapshot of the data."""

    epoch: EpochId = 0
    sync: Counter = 0


class Lineage(Struct, frozen=True, kw_only=True):
    """An epoch, and the snapshots from which it and the epochs before it began."""

    epoch: EpochId = 0
    """A random number."""
    generation: Counter = 0
    """Of two versions of the data, the one with the higher generation counts."""
    ancestors: Annotated[tuple[Position, ...], Meta(max_length=MAX_ANCESTORS)] = ()
    """The newest comes last."""

    def branch(self, sync: int, epoch: int, generation: int) -> "Lineage":
        """Return the lineage of a new epoch that begins from one snapshot of this one."""
        ancestors = (*self.ancestors, Position(self.epoch, sync))[-MAX_ANCESTORS:]
        return Lineage(epoch=epoch, generation=generation, ancestors=ancestors)

    def descends_from(self, copy: Position, sync: int) -> bool:
        """Return whether this epoch's snapshot ``sync`` has all the history of a copy."""
        past = (*self.ancestors, Position(self.epoch, sync))
        return any(each.epoch == copy.epoch and copy.sync <= each.sync for each in past)
