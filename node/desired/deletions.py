"""Chooses the deleted deployments that a device lists to the hub and to its neighbours.

A device stores every deletion for good, so that no old revision can be replayed. It lists only:

- Deletions that its replicas, secrets, assignment or failover plan still refer to. A hub sends
  those until they are listed, and sends no others.
- The newest few, from which a restored hub learns that it has lost some.
- A page of older ones while the hub asks for lost documents. The page moves back in time for as
  long as the hub asks for deletions on it.
"""

from collections.abc import Collection, Iterable, Iterator

from msgspec import Struct

from edge.documents import kinds
from edge.names import deployment_of
from edge.trust import Ledger

NEWEST = slice(0, 16)
RECOVERY_PAGE_LENGTH = 512
RECOVERY_SECONDS = 120.0
"""How long a page is listed after the hub's last request: twice the hub's timeout for one."""


class RecoveryPage(Struct):
    """The position, among a device's deletions, that a restored hub has reached."""

    _start: int = 0
    _requested_at: float | None = None

    def record_request(self, streams: Collection[str], ledger: Ledger, now: float) -> None:
        """Move the page to the oldest deletion on it that the hub asks for."""
        if not streams:
            return
        page = self.current(now)
        listed = enumerate(_newest_first(ledger)[page], page.start)
        lost = (index for index, name in listed if f"deployment/{name}" in streams)
        self._start = max(lost, default=page.start)
        self._requested_at = now

    def current(self, now: float) -> slice:
        """Return the part of the deletions to list, counted from the newest."""
        if self._requested_at is None or abs(now - self._requested_at) > RECOVERY_SECONDS:
            return NEWEST
        return slice(self._start, self._start + RECOVERY_PAGE_LENGTH)


def unlisted_documents(
    ledger: Ledger, running: Iterable[str] = (), page: slice = NEWEST
) -> frozenset[str]:
    """Return the names of the stored documents that a status report omits, to stay small.

    These are the documents of deleted deployments, including their rollout commands and stop
    orders. Some deleted deployments are still reported: those in ``running``, those that the device
    still refers to, and those in ``page``. That is a slice of all deletions, newest first.
    """
    listed = {*_newest_first(ledger)[page], *running, *_referenced_deployments(ledger)}
    names = ledger.deleted_at.keys() - listed
    streams = (f"{kind}/{name}" for name in names for kind in ("deployment", "control"))
    return frozenset(kinds.with_site_stops(streams, ledger.site_of(ledger.me)))


def _newest_first(ledger: Ledger) -> list[str]:
    return sorted(ledger.deleted_at, key=ledger.deleted_at.__getitem__)[::-1]


def _referenced_deployments(ledger: Ledger) -> Iterator[str]:
    yield from (each.deployment for each in ledger.assigned_replicas)
    if (plan := ledger.plan) is not None:
        yield from (deployment_of(each.slot) for each in plan.slots)
        for gateway in plan.doors:
            yield from map(deployment_of, gateway.services)
    for secret, recipients in ledger.secrets.items():
        if recipients:
            yield secret.partition("/")[0]
