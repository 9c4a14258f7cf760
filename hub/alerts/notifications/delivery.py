"""Delivers alert notifications, retrying each receiver independently.

`hub.alerts.loop` commits the outbox together with the alerts, so no notification is
lost when the hub restarts.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

import msgspec
from msgspec import Struct, field, structs

from edge.api.alerts import AlertRow
from edge.errors import ConfigError, EdgeError, StoreError, Unreachable
from edge.trust.sites import existing_sites
from edge.util import decoding, files
from hub.alerts.notifications import messages, outbox, receivers, transports, webhook_formats
from hub.alerts.notifications.outbox import Notification, Outbox, SiteOutbox
from hub.alerts.notifications.receivers import Email, Receiver, Webhook
from hub.alerts.notifications.transports import RejectedError, ServerError
from hub.intake.writer import StateWriter
from hub.store.records import WriteBatch

OUTBOX_DB_KEY = "alerts-outbox"
"""Key of the outbox in the database's metadata."""
SITE_OUTBOXES_DB_KEY = "site-alerts-outboxes"
OUTBOX_POLL_INTERVAL = 5.0
"""Seconds between checks of the outbox and of ``alerts.toml``."""
RESEND_INTERVAL = 60.0
"""Seconds between sending the active alerts to Alertmanager, which expires and forgets them."""
SEND_AHEAD_AFTER_FAILURES = 3
"""After this many failures, HTTP 5xx may be the receiver's answer to one notification only."""
SEND_AHEAD_FAILURES_MAX = 4
"""How many later notifications may fail in one round, as the receiver may be down after all."""

type LogFunction = Callable[[str], None]


class ReceiverBackoff(Struct, frozen=True):
    """A receiver's number of consecutive failures and the time of its next retry."""

    failures: int = 0
    until: float = 0.0
    is_server_error: bool = False

    @property
    def can_send_ahead(self) -> bool:
        """Return whether to try the notifications behind the one that keeps failing."""
        return self.is_server_error and self.failures >= SEND_AHEAD_AFTER_FAILURES


class AlertNotifier(Struct, kw_only=True):
    """Sends the outbox's notifications to the configured receivers."""

    writer: StateWriter
    folder: Path
    log: LogFunction
    firing: Callable[[], Iterable[AlertRow]] = tuple
    """Returns the active alerts that receivers have been notified of."""
    firing_at_sites: Callable[[Iterable[str]], Iterable[AlertRow]] = lambda _: ()
    resent_at: dict[str, float] = field(default_factory=dict)
    queue: Outbox = field(default_factory=Outbox)
    site_queues: dict[str, SiteOutbox] = field(default_factory=dict)
    """By receiver. They keep filling while ``alerts.toml`` is invalid after a restart."""
    receivers: Mapping[str, Receiver] = field(default_factory=dict)
    backoffs: dict[str, ReceiverBackoff] = field(default_factory=dict)
    content: bytes | None = None
    """The last content read from ``alerts.toml``."""
    problem: str = ""
    """The current error in ``alerts.toml``, remembered so that it is logged only once."""

    def load_outbox(self) -> None:
        """Load the stored outbox; start with an empty one if it is corrupt."""
        encoded = self.writer.get_db_metadata(OUTBOX_DB_KEY) or "{}"
        by_receiver = self.writer.get_db_metadata(SITE_OUTBOXES_DB_KEY) or "{}"
        try:
            self.queue = msgspec.json.decode(encoded, type=Outbox)
            self.site_queues = msgspec.json.decode(by_receiver, type=dict[str, SiteOutbox])
        except decoding.DECODE_ERRORS:
            self.writer.emit_event("damaged", OUTBOX_DB_KEY, "cannot read pending notifications")

    def enqueue(self, rows: tuple[AlertRow, ...]) -> dict[str, str]:
        """Queue alert notifications; return the database entries to save with the alerts."""
        self._add(rows, is_update=False)
        return self._serialise()

    def enqueue_updates(self, rows: tuple[AlertRow, ...]) -> None:
        """Queue notifications for alerts that have gained subjects."""
        self._add(rows, is_update=True)

    def enqueue_for_site(self, site: str, rows: tuple[AlertRow, ...], *, is_update: bool) -> None:
        """Queue one site's own alerts for the receivers that are limited to it."""
        now = self.writer.clock()
        names = [name for name, each in self.site_queues.items() if site in each.sites]
        for name in names:
            queue = outbox.add_notifications(self._queue_of(name), rows, now, is_update=is_update)
            self._set_queue(name, queue)
            self._retry_soon(name)

    @property
    def limited_sites(self) -> set[str]:
        """Return the sites that appear in any receiver's ``sites`` filter."""
        return {site for each in self.site_queues.values() for site in each.sites}

    def receiver_problems(self) -> dict[str, str]:
        """Return the error of each alert receiver that is missing notifications, by its name."""
        problems = dict(self.queue.errors)
        known = existing_sites(self.writer.state.ledger) if self.site_queues else set()
        for name, each in self.site_queues.items():
            if unknown := sorted(set(each.sites) - known):
                problems[name] = f"site {unknown[0]} does not exist; correct `sites`"
            problems |= each.outbox.errors
        return problems

    def _add(self, rows: tuple[AlertRow, ...], *, is_update: bool) -> None:
        now = self.writer.clock()
        self.queue = outbox.add_notifications(self.queue, rows, now, is_update=is_update)
        if rows:
            for name in self.backoffs.keys() - self.site_queues.keys():
                self._retry_soon(name)

    def _retry_soon(self, name: str) -> None:
        backoff = self.backoffs.get(name)
        if backoff and backoff.can_send_ahead:  # the next retry may be an hour away
            self.backoffs[name] = structs.replace(backoff, until=self.writer.clock())

    def _queue_of(self, name: str) -> Outbox:
        return self.site_queues[name].outbox if name in self.site_queues else self.queue

    def _set_queue(self, name: str, queue: Outbox) -> None:
        if limited := self.site_queues.get(name):
            self.site_queues[name] = SiteOutbox(limited.sites, outbox.drop_delivered(queue))
        else:
            self.queue = queue

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        while True:
            self.reload_receivers()
            try:
                while await self.deliver():
                    pass
            except StoreError as error:
                self.log(str(error))
            await self.resend_to_alertmanagers()
            await asyncio.sleep(OUTBOX_POLL_INTERVAL)

    def reload_receivers(self) -> None:
        """Reload ``alerts.toml`` if it changed; report an invalid file and skip it."""
        path = self.folder / receivers.ALERTS_CONFIG_FILE
        before = self.receivers
        try:
            content = files.read(path, at_most=receivers.CONFIG_MAX_BYTES) or b""
            if content == self.content and not self.problem:
                return
            self.receivers = receivers.parse_receivers(content, str(path))
            self.content = content
        except ConfigError as error:
            if str(error) != self.problem:
                self.problem = str(error)
                self.writer.emit_event("untold", receivers.ALERTS_CONFIG_FILE, self.problem)
                self.log(self.problem)
            return
        self.problem = ""
        self.backoffs = {}
        self.site_queues = {
            name: outbox.limit_to_sites(self.site_queues.get(name), name, receiver.sites)
            for name, receiver in self.receivers.items()
            if receiver.sites
        }
        self.queue = outbox.set_receivers(self.queue, self.receivers.keys() - self.site_queues)
        for name, receiver in self.receivers.items():
            if before.get(name, receiver) != receiver:
                self._set_queue(name, outbox.set_error(self._queue_of(name), name, ""))
        self.log(f"alerts go to: {', '.join(sorted(self.receivers)) or 'none'}")

    async def deliver(self) -> bool:
        """Send each receiver its next notification; return whether any queue has advanced."""
        now = self.writer.clock()
        due = {
            name: pending
            for name in self.receivers
            if (pending := outbox.next_notification(self._queue_of(name), name, now))
            and now >= self.backoffs.get(name, ReceiverBackoff()).until
        }
        delivered = await asyncio.gather(*(self._notify(*each) for each in due.items()))
        if any(delivered):
            await self.writer.database.commit(WriteBatch(meta=self._serialise()))
        return any(delivered)

    async def resend_to_alertmanagers(self) -> None:
        """Send the active alerts again to each Alertmanager that has no notification queued."""
        for name, receiver in self.receivers.items():
            now = self.writer.clock()
            is_due = abs(now - self.resent_at.get(name, 0.0)) >= RESEND_INTERVAL
            if not is_due or not _is_alertmanager(receiver):
                continue
            is_queued = outbox.next_notification(self._queue_of(name), name, now) is not None
            if is_queued and not self.backoffs.get(name, ReceiverBackoff()).can_send_ahead:
                continue
            self.resent_at[name] = now
            firing = self.firing_at_sites(receiver.sites) if receiver.sites else self.firing()
            for row in tuple(firing):
                resend = Notification(number=0, at=now, row=row)
                if is_queued:  # the backoff belongs to the queued notification
                    await self._attempt(name, resend)
                elif not await self._send(name, resend):
                    break

    async def _notify(self, name: str, notification: Notification) -> bool:
        is_skipped = _skips(self.receivers[name], notification)  # which must not clear its error
        if is_skipped or await self._send(name, notification):
            self._set_queue(name, outbox.mark_delivered(self._queue_of(name), name, notification))
            return True
        return self.backoffs[name].can_send_ahead and await self._send_ahead(name)

    async def _send_ahead(self, name: str) -> bool:
        """Send the notifications behind one that keeps failing; return whether any is finished."""
        failures = 0
        has_advanced = False
        clock = self.writer.clock
        for later in outbox.notifications_to_send_ahead(self._queue_of(name), name, clock()):
            error = await self._attempt(name, later)
            if not isinstance(error, Unreachable):
                self._set_queue(name, outbox.mark_sent_ahead(self._queue_of(name), name, later))
                has_advanced = True
                continue
            failures += 1
            if failures >= SEND_AHEAD_FAILURES_MAX or not isinstance(error, ServerError):
                break
        if has_advanced and not outbox.next_notification(self._queue_of(name), name, clock()):
            del self.backoffs[name]  # a later notification has replaced the failing one
            self._set_queue(name, outbox.set_error(self._queue_of(name), name, ""))
        return has_advanced

    async def _send(self, name: str, notification: Notification) -> bool:
        """Send a notification and record the result; return False if it should be retried."""
        error = await self._attempt(name, notification)
        # Otherwise a receiver that refuses resolved alerts would restart this alert for ever.
        is_recovery = notification.row.kind == "notifications-failing" and notification.row.ended_at
        if not (is_recovery and isinstance(error, RejectedError)):
            self._set_queue(name, outbox.set_error(self._queue_of(name), name, str(error or "")))
        if not isinstance(error, Unreachable):
            self.backoffs.pop(name, None)
            return True
        failures = self.backoffs.get(name, ReceiverBackoff()).failures + 1
        until = self.writer.clock() + outbox.retry_delay(failures)
        self.backoffs[name] = ReceiverBackoff(failures, until, isinstance(error, ServerError))
        if failures == 1:  # once per outage, not per attempt
            self.writer.emit_event("untold", name, f"{error}; will retry")
        return False

    async def _attempt(self, name: str, notification: Notification) -> EdgeError | None:
        """Send a notification once, and return the error."""
        if _skips(self.receivers[name], notification):
            return None
        try:
            fleet = self.writer.state.ledger.fleet
            now = self.writer.clock()
            await asyncio.to_thread(send_alert, self.receivers[name], notification, fleet, now)
        except RejectedError as error:
            if notification.number:  # a resend would repeat the event every minute
                problem = f"{error}; not retrying {notification.idempotency_key}"
                self.writer.emit_event("untold", name, problem)
                self.log(f"{name}: {problem}")
            return error
        except Unreachable as error:
            return error
        return None

    def _serialise(self) -> dict[str, str]:
        return {
            OUTBOX_DB_KEY: msgspec.json.encode(self.queue).decode(),
            SITE_OUTBOXES_DB_KEY: msgspec.json.encode(self.site_queues).decode(),
        }


def _is_alertmanager(receiver: Receiver) -> bool:
    return (
        isinstance(receiver, Webhook) and webhook_formats.detect_format(receiver) == "alertmanager"
    )


def _skips(receiver: Receiver, notification: Notification) -> bool:
    """Return whether a notification is not sent to a receiver, because it repeats another alert.

    Some problems raise alerts of two kinds, so that programs written for the former kind still
    work. Only webhooks in the ``tutti`` or ``alertmanager`` format get the duplicate; email and
    chat do not.
    """
    is_program = isinstance(receiver, Webhook) and (
        webhook_formats.detect_format(receiver) in {"tutti", "alertmanager"}
    )
    return bool(notification.row.duplicate_of) and not is_program


def send_alert(receiver: Receiver, notification: Notification, fleet: str, now: float) -> None:
    """Send one notification; raise `RejectedError` or `Unreachable` unless it is accepted."""
    try:
        match receiver:
            case Webhook():
                request = webhook_formats.build_request(receiver, notification, fleet, now)
                transports.post_webhook(receiver, request)
            case Email():
                transports.send_email(receiver, messages.build_email(notification, fleet, receiver))
    except RejectedError, Unreachable:
        raise
    except Exception as error:  # no receiver may stop the hub, whatever a library raises
        # Only the type is shown, because the error's text may contain a password.
        raise RejectedError(f"cannot send the notification: {type(error).__name__}") from error


def send_test_alert(folder: Path, fleet: str, now: float) -> dict[str, str]:
    """Send a test alert to all receivers; return an error message per receiver ("" on success)."""
    path = folder / receivers.ALERTS_CONFIG_FILE
    content = files.read(path, at_most=receivers.CONFIG_MAX_BYTES) or b""
    text = "this is a test alert; nothing is wrong"
    row = AlertRow(id=f"trial-{now:.0f}", kind=messages.TEST_KIND, text=text, began_at=now)
    errors: dict[str, str] = {}
    for name, receiver in receivers.parse_receivers(content, str(path)).items():
        try:
            send_alert(receiver, Notification(number=0, at=now, row=row), fleet, now)
            errors[name] = ""
        except EdgeError as error:
            errors[name] = str(error)
    return errors
