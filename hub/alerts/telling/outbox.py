"""The outbox: a persistent, bounded, ordered queue of alert notifications.

Each receiver has its own position in the queue. A new receiver starts at the end, and
one that failed resumes where it stopped. Delivery is at least once: after a power cut a
notification may be sent again, and receivers can deduplicate it by
`AlertNotification.key`.
"""

from collections.abc import Iterable

import msgspec
from msgspec import structs

from edge.api.alerts import AlertRow

NOTICES_MAX = 200
"""Enough for a worst-case day (see `hub.alerts.lifecycle`); older ones are dropped."""
KEPT_FOR = 2 * 86_400.0
"""Seconds after which a notification is too old to send."""
FIRST_AGAIN, LAST_AGAIN = 5.0, 3600.0
"""Seconds before the first retry, and the longest time between retries."""


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """A queued notification that an alert began or ended."""

    number: int
    at: float
    row: AlertRow

    @property
    def word(self) -> str:
        """Return "began" or "ended"."""
        return "ended" if self.row.ended_at else "began"

    @property
    def key(self) -> str:
        """Return the idempotency key, which is the same for every retry."""
        return f"{self.row.id}.{self.word}"


class Outbox(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The notification queue, stored across hub restarts."""

    notices: tuple[Notice, ...] = ()
    """Oldest first."""
    number: int = 0
    """Sequence number of the newest notification ever queued."""
    told: dict[str, int] = {}
    """Receiver → sequence number of the last notification delivered to it."""


def add(outbox: Outbox, rows: Iterable[AlertRow], now: float) -> Outbox:
    """Append notifications, dropping the oldest if the outbox is full."""
    fresh = tuple(
        Notice(number=number, at=now, row=row)
        for number, row in enumerate(rows, outbox.number + 1)
    )
    return structs.replace(
        outbox,
        notices=(*outbox.notices, *fresh)[-NOTICES_MAX:],
        number=outbox.number + len(fresh),
    )


def known(outbox: Outbox, receivers: Iterable[str]) -> Outbox:
    """Start new receivers at the end of the queue, and forget removed ones."""
    positions = {
        receiver: outbox.told.get(receiver, outbox.number)
        for receiver in sorted(receivers)
    }
    return structs.replace(outbox, told=positions)


def due(outbox: Outbox, receiver: str, now: float) -> Notice | None:
    """Return a receiver's next notification, or None."""
    after = outbox.told.get(receiver, outbox.number)
    waiting = (e for e in outbox.notices if e.number > after and now - e.at < KEPT_FOR)
    return next(waiting, None)


def done(outbox: Outbox, receiver: str, notification: Notice) -> Outbox:
    """Advance a receiver's position past a delivered notification."""
    return structs.replace(outbox, told={**outbox.told, receiver: notification.number})


def rest(failures: int) -> float:
    """Return the seconds to wait after this many consecutive failures."""
    return float(min(FIRST_AGAIN * 2 ** min(failures - 1, 20), LAST_AGAIN))
