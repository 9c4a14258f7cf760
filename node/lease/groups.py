"""The leases of co-located at-most-once (``strict``) replicas.

Each member has its own lease. A single lease would need a name, and devices with different
revisions would derive different names from the members. Both could then hold it.
"""

from collections.abc import Set as AbstractSet

from msgspec import Struct

from edge.names import Slot


class LeaseGroup(Struct, frozen=True, kw_only=True):
    """Replicas that start and stop together. A replica without ``together`` is a group of one."""

    required: tuple[Slot, ...]
    """The members whose leases the group needs before any member starts."""
    unplanned: tuple[Slot, ...] = ()
    """The members that the site's failover plan omits, such as those that a rollout adds later.

    Voters refuse their leases, so the rest of the group does not wait for them.
    """
    running: frozenset[Slot] = frozenset()
    starting: frozenset[Slot] = frozenset()
    """The members of `running` that have no process yet. Without a lease, their start fails."""

    @property
    def members(self) -> tuple[Slot, ...]:
        """Return every replica that needs a lease."""
        return (*self.required, *self.unplanned)

    def leases_to_request(self, held: AbstractSet[Slot]) -> tuple[Slot, ...]:
        """Return the group's members whose leases to acquire or renew now.

        ``held`` has the leases that this device already holds. A group that is not running requests
        only its first lease until it has that one. Otherwise competing devices could each win some
        of the group's leases.
        """
        return self.members if self.running or self.required[0] in held else self.required[:1]

    def awaited_leases(self, held: AbstractSet[Slot]) -> dict[Slot, Slot]:
        """Return each member that may not start, and the lease that it waits for."""
        if missing := [slot for slot in self.required if slot not in held]:
            return dict.fromkeys(self.members, missing[0])
        return {slot: slot for slot in self.unplanned if slot not in held}

    def is_leased(self, held: AbstractSet[Slot]) -> bool:
        """Return whether the group may keep running or, if it is stopped, may start."""
        active = [slot for slot in self.running if slot in held or slot not in self.starting]
        return all(slot in held for slot in active or self.required)
