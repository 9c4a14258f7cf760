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
from edge.util.units import DAY, HOUR

NOTIFICATIONS_MAX = 200
"""Capacity of the notification queue, enough for a worst-case day. The oldest are dropped."""
NOTIFICATION_MAX_AGE = 2 * DAY
"""Seconds after which a notification is too old to send."""
RETRY_DELAY_MIN, RETRY_DELAY_MAX = 5.0, HOUR
"""Seconds before the first retry, and the longest time between retries."""


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """A queued notification that an alert began, gained subjects or ended."""

    number: int
    at: float
    row: AlertRow
    is_update: bool = False
    """Whether this repeats an alert that has gained subjects."""

    @property
    def began_or_ended(self) -> str:
        """Return whether the alert "began" or "ended", as that word."""
        return "ended" if self.row.ended_at else "began"

    @property
    def name(self) -> str:
        """Return a name that is unique among the notifications of one alert."""
        return f"updated-{self.at:.0f}" if self.is_update else self.began_or_ended

    @property
    def idempotency_key(self) -> str:
        """Return the idempotency key, which is the same for every retry."""
        return f"{self.row.id}.{self.name}"


class Outbox(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The notification queue, stored across hub restarts."""

    notices: tuple[Notification, ...] = ()
    """The queued notifications, oldest first."""
    number: int = 0
    """Sequence number of the newest notification ever queued."""
    told: dict[str, int] = {}
    """Receiver → sequence number of the last notification delivered to it."""
    ahead: dict[str, tuple[int, ...]] = {}
    """Receiver → later notifications that it already got, while an earlier one kept failing."""
    errors: dict[str, str] = {}
    """Receiver → the error of its last delivery, if that failed."""


class SiteOutbox(msgspec.Struct, frozen=True):
    """The notification queue of one receiver that gets only the alerts of certain sites.

    All other receivers share one queue of limited length. If the alerts of 200 sites went there
    too, they could push the fleet-wide notifications out of it.
    """

    sites: tuple[str, ...]
    outbox: Outbox


def limit_to_sites(old: SiteOutbox | None, receiver: str, sites: tuple[str, ...]) -> SiteOutbox:
    """Return a receiver's notification queue, updated for its current ``sites`` filter.

    ``old`` is its previous queue, or None for a new receiver. Queued notifications about other
    sites are dropped.
    """
    outbox = set_receivers(old.outbox if old else Outbox(), [receiver])
    notices = tuple(each for each in outbox.notices if set(each.row.sites) <= set(sites))
    return SiteOutbox(sites, structs.replace(outbox, notices=notices))


def drop_delivered(outbox: Outbox) -> Outbox:
    """Return the queue without the notifications that every receiver has got."""
    oldest = min(outbox.told.values(), default=0)
    return structs.replace(outbox, notices=tuple(e for e in outbox.notices if e.number > oldest))


def add_notifications(
    outbox: Outbox, rows: Iterable[AlertRow], now: float, *, is_update: bool = False
) -> Outbox:
    """Append notifications, dropping the oldest if the outbox is full."""
    fresh = tuple(
        Notification(number=number, at=now, row=row, is_update=is_update)
        for number, row in enumerate(rows, outbox.number + 1)
    )
    notices = (*outbox.notices, *fresh)[-NOTIFICATIONS_MAX:]
    return structs.replace(outbox, notices=notices, number=outbox.number + len(fresh))


def set_receivers(outbox: Outbox, receivers: Iterable[str]) -> Outbox:
    """Start new receivers at the end of the queue, and forget removed ones."""
    positions = {name: outbox.told.get(name, outbox.number) for name in sorted(receivers)}
    return structs.replace(
        outbox,
        told=positions,
        ahead={name: each for name, each in outbox.ahead.items() if name in positions},
        errors={name: each for name, each in outbox.errors.items() if name in positions},
    )


def set_error(outbox: Outbox, receiver: str, error: str) -> Outbox:
    """Record the result of a receiver's last delivery; "" is success."""
    errors = {**outbox.errors, receiver: error}
    return structs.replace(outbox, errors={name: each for name, each in errors.items() if each})


def waiting_notifications(outbox: Outbox, receiver: str, now: float) -> list[Notification]:
    """Return the notifications that a receiver has yet to get, oldest first."""
    after = outbox.told.get(receiver, outbox.number)
    ahead = outbox.ahead.get(receiver, ())
    return [
        each
        for each in outbox.notices
        if each.number > after and each.number not in ahead and now - each.at < NOTIFICATION_MAX_AGE
    ]


def next_notification(outbox: Outbox, receiver: str, now: float) -> Notification | None:
    """Return a receiver's next notification, or None."""
    return next(iter(waiting_notifications(outbox, receiver, now)), None)


def notifications_to_send_ahead(outbox: Outbox, receiver: str, now: float) -> list[Notification]:
    """Return the notifications behind a receiver's next one.

    The alert with the latest notification comes first, as older ones may keep failing too.
    The notifications of one alert stay in order.
    """
    later = waiting_notifications(outbox, receiver, now)[1:]
    latest = {each.row.id: each.number for each in later}
    return sorted(later, key=lambda each: (-latest[each.row.id], each.number))


def mark_sent_ahead(outbox: Outbox, receiver: str, notification: Notification) -> Outbox:
    """Record a delivery out of order. It replaces the earlier notifications of its alert."""
    ahead = tuple(
        each.number
        for each in outbox.notices
        if each.number in outbox.ahead.get(receiver, ())
        or (each.row.id == notification.row.id and each.number <= notification.number)
    )
    return structs.replace(outbox, ahead={**outbox.ahead, receiver: ahead})


def mark_delivered(outbox: Outbox, receiver: str, notification: Notification) -> Outbox:
    """Advance a receiver's position past a delivered notification."""
    return structs.replace(outbox, told={**outbox.told, receiver: notification.number})


def retry_delay(failures: int) -> float:
    """Return the seconds to wait after this many consecutive failures."""
    return float(min(RETRY_DELAY_MIN * 2 ** min(failures - 1, 20), RETRY_DELAY_MAX))
