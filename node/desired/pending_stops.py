"""The deletions and stops that a device has verified, but not yet saved.

Everything else is saved before it takes effect. A stop cannot wait for that, because the workload
may be what fills the disk. Acting on it early is safe: it starts nothing, and no counter advances.
"""

from collections.abc import Iterable

from edge.documents import Deployment, Document, SiteStop, Tombstone
from edge.model import ReplicaPlace
from edge.placement import slot_kinds
from edge.trust import Ledger


class PendingStops:
    """Keeps received revisions, deletions and stop orders in memory until they are saved.

    A device normally acts on a document only after saving it. With these copies, it can still stop
    a deleted or stopped replica while its disk is full.
    """

    def __init__(self) -> None:
        self._received: dict[str, Deployment | Tombstone | SiteStop] = {}
        self._has_failed = False

    def add(self, verified: Iterable[Document]) -> None:
        for document in verified:
            if isinstance(document, Deployment | Tombstone | SiteStop):
                known = self._received.get(document.stream)
                if known is None or known.version < document.version:
                    self._received[document.stream] = document

    def mark_write_failed(self) -> None:
        self._has_failed = bool(self._received)

    def forget_saved(self, ledger: Ledger) -> None:
        """Forget what the ledger holds; call this after saving the assigned replicas."""
        for stream, document in tuple(self._received.items()):
            head = ledger.head(stream)
            if head is not None and head.counter >= document.counter:
                del self._received[stream]
        self._has_failed &= bool(self._received)

    @property
    def site_stops(self) -> list[SiteStop]:
        """Return the stop orders that could not be saved."""
        unsaved = self._received.values() if self._has_failed else ()
        return [each for each in unsaved if isinstance(each, SiteStop)]

    def is_stopped(self, place: ReplicaPlace) -> bool:
        """Return whether a document that could not be saved or applied ends this replica."""
        document = self._received.get(f"deployment/{place.deployment}")
        if not self._has_failed or not isinstance(document, Deployment | Tombstone):
            return False
        if document.version <= place.version:
            return False
        if isinstance(document, Tombstone):
            return True
        stopped = (each.name for each in document.workloads if not slot_kinds.is_active(each))
        return place.workload in stopped
