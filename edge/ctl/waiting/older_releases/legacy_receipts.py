"""Infers from status reports whether data has moved, if a device or hub runs 0.4.0 or older.

The inference can mistake a failover, which may lose writes, for a planned handover. No other module
may guess that data has arrived.
"""

from collections.abc import Mapping

from msgspec import Struct

from edge.api.nodes import NodeRow, ReplicaRow
from edge.model.handovers import Handover
from edge.placement.data_moves import is_diverged_volume

SETTLE_TIME = 10.0
"""Seconds for a source that returns with the data to report it, or that it has diverged."""


def lacks_records(row: NodeRow) -> bool:
    """Return whether a device can move data, but the hub has no records of its handovers."""
    return row.handovers is None and row.data is not None and row.state != "revoked"


class InferredReceipts(Struct):
    """What successive status polls show about whether one replica's data has moved."""

    _holders: set[str] = set()
    """The source, and the devices that have run the replica since."""
    _diverged: set[str] | None = None
    """The source's diverged volumes at the first poll. A new one has writes that did not move."""
    _unsettled_until: float = 0.0

    def infer(
        self, source: NodeRow, replica: ReplicaRow, nodes: Mapping[str, NodeRow], elapsed: float
    ) -> list[Handover]:
        """Infer whether a replica's data has moved from the device ``source`` to its new device.

        If so, return one `Handover` record like those that newer devices report. The list is empty
        while a former device still has the original, or if ``source`` has set data aside as
        diverged. Call this on every poll; ``elapsed`` is the number of seconds waited so far.
        """
        if replica.healthy:
            self._holders.add(replica.node)
        former = {source.name} | (self._holders - {replica.node})
        has_kept_data = replica.data_left_on in former or any(
            data.role == "primary" and data.move != "handed-over" and replica.slot in data.slots
            for name in former & nodes.keys()
            for data in nodes[name].data or ()
        )
        if has_kept_data and not source.reporting:
            self._unsettled_until = elapsed + SETTLE_TIME
        volumes = (each for each in source.volumes or () if each.deployment == replica.deployment)
        diverged = {each.volume for each in volumes if is_diverged_volume(each.volume)}
        if self._diverged is None:
            self._diverged = diverged
        if has_kept_data or diverged - self._diverged or elapsed < self._unsettled_until:
            return []
        target = nodes[replica.node].id
        slots = (replica.slot,)
        return [Handover(slots=slots, source=source.id, target=target, sync="", state="accepted")]
