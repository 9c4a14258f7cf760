"""The deletions and stops that a device has verified, but not yet saved.

Everything else is saved before it takes effect. A stop cannot wait for that, because the workload
may be what fills the disk. Acting on it early is safe: it starts nothing, and no counter advances.
"""

from collections.abc import Iterable

from edge.documents import Deployment, Document, Tombstone
from edge.model import ReplicaPlace
from edge.placement import slot_kinds
from edge.trust import Ledger


class PendingStops:
    """The newest document of each deployment, until it and the resulting replicas are saved."""

    def __init__(self) -> None:
        self._received: dict[str, Deployment | Tombstone] = {}
        self._has_failed = False

    def add(self, verified: Iterable[Document]) -> None:
        for document in verified:
            if isinstance(document, Deployment | Tombstone):
                known = self._received.get(document.name)
                if known is None or known.version < document.version:
                    self._received[document.name] = document

    def mark_write_failed(self) -> None:
        self._has_failed = bool(self._received)

    def forget_saved(self, ledger: Ledger) -> None:
        """Forget what the ledger holds; call this after saving the assigned replicas."""
        for name, document in tuple(self._received.items()):
            head = ledger.head(document.stream)
            if head is not None and head.counter >= document.counter:
                del self._received[name]
        self._has_failed &= bool(self._received)

    def is_stopped(self, place: ReplicaPlace) -> bool:
        """Return whether a document that could not be saved or applied ends this replica."""
        document = self._received.get(place.deployment)
        if not self._has_failed or document is None or document.version <= place.version:
            return False
        if isinstance(document, Tombstone):
            return True
        stopped = (each.name for each in document.workloads if not slot_kinds.is_active(each))
        return place.workload in stopped
