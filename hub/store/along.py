"""A follower's memory, which reads along with what the leader writes.

To judge the documents of 10,000 devices takes many seconds. A follower has done it
when its turn comes, and reads only the rest. It holds for one connection: behind the
next one the database may be an older one.
"""

from msgspec import structs

from hub.store import state
from hub.store.database import Store
from hub.store.state import ANCHOR, Disk, State


class Along:
    """What a database holds, as far as it was read; everything blocks."""

    def __init__(self, store: Store, hub: str) -> None:
        """``hub`` is the hub's public key."""
        self._store = store
        self._state = state.restore(hub, Disk(meta={}))
        self._document = 0
        self._reports: dict[str, float] = {}

    def read_on(self) -> State:
        """Return it with the documents and reports that came since the last time."""
        news = self._news()
        return state.catch_up(self._state, news)

    def whole(self) -> State:
        """Return all of it; nobody else may be writing."""
        news = structs.replace(
            self._news(),
            holdings=self._store.holdings(),
            certificates=self._store.certificates(),
            rollouts=self._store.rollouts(),
            evidence=self._store.evidence(),
        )
        return state.catch_up(self._state, news)

    def _news(self) -> Disk:
        # In this order, whatever something is judged by was read as well.
        reports = self._store.reports_but(self._reports)
        documents = self._store.documents_after(self._document)
        meta = self._store.meta()
        if meta.get(ANCHOR, "") != self._state.ledger.anchor:  # adopted meanwhile
            self._state = state.restore(self._state.hub, Disk(meta=meta))
        self._reports |= {each.device: each.at for each in reports}
        self._document = max(documents, default=self._document)
        return Disk(meta=meta, documents=documents.values(), reports=reports)
