"""A follower (standby) hub's in-memory state, kept in sync with the leader's database writes.

Verifying the signed documents of 10,000 devices takes many seconds. A follower does it in advance,
and on failover reads only the rest. The state is valid for one database connection only, because
the next connection may lead to an older database.
"""

from msgspec import structs

from hub.store import state
from hub.store.database import Database
from hub.store.state import TRUST_ANCHOR_META_KEY, DatabaseSnapshot, HubState


class FollowerStateLoader:
    """Loads the hub's state from a database incrementally; all methods block."""

    def __init__(self, store: Database, hub: str) -> None:
        """Start with an empty state; ``hub`` is the hub's public key."""
        self._store = store
        self._state = state.load_state(hub, DatabaseSnapshot(meta={}))
        self._document = 0
        self._reports: dict[str, float] = {}

    def sync(self) -> HubState:
        """Return the hub's state, updated with the database rows written since the last call."""
        changes = self._read_changes()  # may replace the state
        return state.update_state_from_snapshot(self._state, changes)

    def load_all(self) -> HubState:
        """Return the hub's complete state; call this only while no other hub is writing."""
        changes = structs.replace(
            self._read_changes(),
            slot_owners=self._store.slot_owners(),
            certificates=self._store.certificates(),
            rollouts=self._store.rollouts(),
            evidence=self._store.read_rollout_health_reports(),
        )
        return state.update_state_from_snapshot(self._state, changes)

    def _read_changes(self) -> DatabaseSnapshot:
        # Read in this order, so that everything needed for verification is read too.
        reports = self._store.changed_device_reports(self._reports)
        documents = self._store.documents_after_row_id(self._document)
        meta = self._store.meta()
        if meta.get(TRUST_ANCHOR_META_KEY, "") != self._state.ledger.anchor:  # adopted meanwhile
            self._state = state.load_state(self._state.hub, DatabaseSnapshot(meta=meta))
        self._reports |= {each.device: each.at for each in reports}
        self._document = max(documents, default=self._document)
        return DatabaseSnapshot(meta=meta, documents=documents.values(), reports=reports)
