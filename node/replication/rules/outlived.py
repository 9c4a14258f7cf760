"""Decides whether a device knows which of the primary and its standby was on last.

The age of a copy cannot tell hours in which nobody wrote from hours in which only the primary ran.
A standby learns of the latter in two ways, and the next sync ends both:

* It shut down while the primary was reachable. The daemon stores that whenever it is stopped, and
  the entry counts only in a later boot, so that a stop and start of the daemon changes nothing.
* The hub's assignment says so. That counts only until the standby has seen the primary in this
  boot, so that the hub cannot stop the failover of a running site.

Such a standby waits for the primary without a limit. The primary stores which standbys have gone
off while it ran, and does not wait for those after a boot. Any other standby may have taken over
meanwhile, so the primary waits for it as long as it may still be booting.
"""

from msgspec import Struct
from msgspec.structs import replace

from edge.placement import outlived
from node.replication.model.inputs import UnitInput
from node.replication.model.models import Snapshot
from node.replication.model.records import History, Shutdown, UnitRecord


class BootMemory(Struct, frozen=True):
    """What a device keeps until its next boot."""

    id: int = 0
    """A random number that identifies the boot; 0 until a shutdown needs it."""
    seen: frozenset[str] = frozenset()
    """The neighbours with replicated data that have been reachable."""

    def observe(self, inputs: UnitInput, *, is_shutting_down: bool) -> BootMemory:
        seen = self.seen | inputs.reachable.intersection(each.device for each in inputs.peers)
        return BootMemory(self.id or (inputs.new_epoch if is_shutting_down else 0), seen)


def track_shutdown(
    inputs: UnitInput, record: UnitRecord, *, is_shutting_down: bool, has_synced: bool
) -> UnitRecord:
    """Return the record of a standby, or of a move's source, with its `Shutdown` up to date.

    ``has_synced`` means that the daemon has received a sync since it started.
    """
    shutdown = record.history.shutdown
    if shutdown and shutdown.boot != inputs.boot_id and not has_synced:
        return record
    target = record.peer if record.is_handed_over and record.peer in inputs.reachable else ""
    primary = inputs.primary.device if inputs.primary else target
    if is_shutting_down and primary and primary not in inputs.silent:
        shutdown = Shutdown(primary, inputs.boot_id)
    elif inputs.has_link or not is_shutting_down:  # a shutdown may take the network down first
        shutdown = None
    return record.with_history(replace(record.history, shutdown=shutdown))


def surviving_primary(inputs: UnitInput, record: UnitRecord, copy: Snapshot) -> str:
    """Return the device that is known to have been the primary after this standby went away."""
    shutdown = record.history.shutdown
    if shutdown and shutdown.boot != inputs.boot_id:
        return shutdown.primary
    if not inputs.hub_notices:
        return ""
    unit = inputs.unit
    for device in sorted(inputs.names.keys() - inputs.seen_since_boot):
        rank = outlived.decode_rank(inputs.hub_notices, device, unit.slots, unit.all_volumes)
        if copy.rank < rank:
            return device
    return ""


def track_standbys(inputs: UnitInput, record: UnitRecord, history: History) -> History:
    """Return a primary's ``history``, with the standbys that it has outlived up to date."""
    absent = set(record.standbys) - (inputs.reachable - inputs.shut_down)
    # A primary that is cut off cannot tell whether its standbys are off, or take over.
    can_tell = inputs.has_awaited_site and not inputs.is_isolated
    gone = absent - inputs.awaited if can_tell else inputs.shut_down
    return replace(history, outlived=tuple(sorted(absent & {*history.outlived, *gone})))


def awaited_standby(inputs: UnitInput, record: UnitRecord) -> str:
    """Return a standby that may have taken over while this primary was off, or "".

    A ``strict`` primary would learn that from the voters, before it gets its lease.
    """
    if inputs.settings is None or inputs.failover != "available":
        return ""
    absent = inputs.awaited - inputs.reachable  # a locked standby announces its role
    standbys = absent.intersection(record.standbys)
    return min(standbys.difference(record.history.outlived), default="")
