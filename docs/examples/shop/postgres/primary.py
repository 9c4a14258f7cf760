"""The leader's part: keeps the voters' list and PostgreSQL's synchronous standbys in step."""

import decisions
from role_socket import Answer
from server import Server

WAL_PAGE_BYTES = 8192


class Primary:
    """A promoted server. After a database error, the program must exit instead of going on."""

    def __init__(self, server: Server, copy_id: str) -> None:
        self.is_settled = False
        self._server = server
        self._id = copy_id
        self._following: set[str] = set()
        """The standbys that have caught up since they connected."""
        self._proposed: frozenset[str] = frozenset()
        self._is_ready = False

    def step(self, answer: Answer) -> dict[str, object]:
        """Act on the answer to the last report, and return the next report."""
        min_copies = answer["min_copies"]
        listed = set(answer["in_sync"])
        alive = {replica["copy"] for replica in answer["replicas"] if replica["copy"]}
        streaming = self._server.standbys().keys()
        self._following &= streaming
        if joining := (streaming & alive) - self._following:
            self._following |= self._server.find_caught_up(joining)
        wanted = decisions.choose_standbys(self._following & alive, min_copies)
        required = {*answer["wait_for"], *self._proposed, *(wanted or ())}
        synchronous = decisions.choose_synchronous(required, self._following, min_copies)
        if self._id not in listed:
            synchronous = None
        self._server.wait_for(synchronous)

        report: dict[str, object] = {"copy": self._id, "position": self._server.position()}
        if wanted is not None and self._can_propose(wanted - listed):
            if wanted != self._proposed:
                print(f"proposing the standbys {sorted(wanted)}")
            self._proposed = wanted
            report["in_sync"] = sorted({self._id, *wanted})
        else:
            self._proposed = frozenset()
        if (committed := self._find_committed(required)) is not None:
            report["committed"] = committed
        # Not earlier: a client's retry would find a row that only this copy has.
        self._is_ready |= synchronous is not None and listed == {self._id, *synchronous}
        self._is_ready &= len(self._following) + 1 >= min_copies
        self.is_settled = self._is_ready and listed == {self._id, *alive}
        return report | {"ready": self._is_ready}

    def _can_propose(self, standbys: frozenset[str]) -> bool:
        """Return whether these unlisted standbys have every acknowledged commit, for good."""
        new = standbys - self._proposed
        if not new:
            return True
        return self._server.is_waiting() and self._server.find_caught_up(new) == new

    def _find_committed(self, required: set[str]) -> int | None:
        """Return a position that every required copy reaches again after a power cut.

        It must be the end of a record. A flush stops within a record only at the end of a page.
        """
        if not required:
            position = self._server.position()
            return position if position % WAL_PAGE_BYTES else None
        standbys = self._server.standbys()
        if required <= self._following & standbys.keys():
            return min(standbys[name].replayed for name in required)
        return None
