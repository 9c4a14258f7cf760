"""A follower hub's warm copy of the state, kept in sync with the leader's writes.

Verifying the documents of 10,000 devices takes many seconds. A follower does it in
advance, and on failover reads only the rest. The copy is valid for one connection only,
because the next one may lead to an older database.
"""

from msgspec import structs

from hub.store import state
from hub.store.database import Store
from hub.store.state import ANCHOR, Disk, State


class Along:
    """Loads the hub's state from a database incrementally; all methods block."""

    def __init__(self, store: Store, hub: str) -> None:
        """``hub`` is the hub's public key."""
        self._store = store
        self._state = state.restore(hub, Disk(meta={}))
        self._document = 0
        self._reports: dict[str, float] = {}

    def read_on(self) -> State:
        """Return the state, updated with the documents and reports since last time."""
        changes = self._read_changes()
        return state.catch_up(self._state, changes)

    def whole(self) -> State:
        """Return the complete state; no other hub may be writing."""
        changes = structs.replace(
            self._read_changes(),
            holdings=self._store.holdings(),
            certificates=self._store.certificates(),
            rollouts=self._store.rollouts(),
            evidence=self._store.evidence(),
        )
        return state.catch_up(self._state, changes)

    def _read_changes(self) -> Disk:
        # Read in this order, so that everything needed for verification is read too.
        reports = self._store.reports_but(self._reports)
        documents = self._store.documents_after(self._document)
        meta = self._store.meta()
        if meta.get(ANCHOR, "") != self._state.ledger.anchor:  # adopted meanwhile
            self._state = state.restore(self._state.hub, Disk(meta=meta))
        self._reports |= {each.device: each.at for each in reports}
        self._document = max(documents, default=self._document)
        return Disk(meta=meta, documents=documents.values(), reports=reports)
