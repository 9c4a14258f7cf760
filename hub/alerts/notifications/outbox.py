"""The outbox: a persistent, bounded, ordered queue of alert notifications.

Each receiver has its own position in the queue. A new receiver starts at the end, and
one that failed resumes where it stopped. Delivery is at least once: after a power cut a
notification may be sent again, and receivers can deduplicate it by
`Notification.idempotency_key`.
"""

from collections.abc import Iterable

import msgspec
from msgspec import structs

from edge.api.alerts import AlertRow
from edge.units import DAY, HOUR

NOTIFICATIONS_MAX = 200
"""Capacity of the notification queue, enough for a worst-case day. The oldest are dropped."""
NOTIFICATION_MAX_AGE = 2 * DAY
"""Seconds after which a notification is too old to send."""
RETRY_DELAY_MIN, RETRY_DELAY_MAX = 5.0, HOUR
"""Seconds before the first retry, and the longest time between retries."""


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """A queued notification that an alert began or ended."""

    number: int
    at: float
    row: AlertRow

    @property
    def began_or_ended(self) -> str:
        """Return whether the alert "began" or "ended", as that word."""
        return "ended" if self.row.ended_at else "began"

    @property
    def idempotency_key(self) -> str:
        """Return the idempotency key, which is the same for every retry."""
        return f"{self.row.id}.{self.began_or_ended}"


class Outbox(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The notification queue, stored across hub restarts."""

    notices: tuple[Notification, ...] = ()
    """The queued notifications, oldest first."""
    number: int = 0
    """Sequence number of the newest notification ever queued."""
    told: dict[str, int] = {}
    """Receiver → sequence number of the last notification delivered to it."""


def add_notifications(outbox: Outbox, rows: Iterable[AlertRow], now: float) -> Outbox:
    """Append notifications, dropping the oldest if the outbox is full."""
    fresh = tuple(
        Notification(number=number, at=now, row=row)
        for number, row in enumerate(rows, outbox.number + 1)
    )
    notices = (*outbox.notices, *fresh)[-NOTIFICATIONS_MAX:]
    return structs.replace(outbox, notices=notices, number=outbox.number + len(fresh))


def set_receivers(outbox: Outbox, receivers: Iterable[str]) -> Outbox:
    """Start new receivers at the end of the queue, and forget removed ones."""
    positions = {name: outbox.told.get(name, outbox.number) for name in sorted(receivers)}
    return structs.replace(outbox, told=positions)


def next_notification(outbox: Outbox, receiver: str, now: float) -> Notification | None:
    """Return a receiver's next notification, or None."""
    after = outbox.told.get(receiver, outbox.number)
    waiting = (e for e in outbox.notices if e.number > after and now - e.at < NOTIFICATION_MAX_AGE)
    return next(waiting, None)


def mark_delivered(outbox: Outbox, receiver: str, notification: Notification) -> Outbox:
    """Advance a receiver's position past a delivered notification."""
    return structs.replace(outbox, told={**outbox.told, receiver: notification.number})


def retry_delay(failures: int) -> float:
    """Return the seconds to wait after this many consecutive failures."""
    return float(min(RETRY_DELAY_MIN * 2 ** min(failures - 1, 20), RETRY_DELAY_MAX))
