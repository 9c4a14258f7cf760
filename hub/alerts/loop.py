"""The alert loop: evaluates the rules, stores the alerts and queues notifications.

Most rules wait until devices have had time to reconnect. A hub that has just started, or is
recovering lost data from devices, would otherwise mistake silence for an outage.
Alerts are published and queued before they are stored, so a full disk does not stop them.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field, structs

from edge import health
from edge.api.alerts import AlertRow, Alerts
from edge.errors import StoreError
from edge.events.details import EventFields
from edge.health import FleetRows, Kind, Problem
from edge.health.problems import HUB_ALERTS
from edge.health.replicas import restart_key
from edge.health.rows import Credential
from edge.util import decoding
from edge.util.text_utils import join_truncated
from hub.alerts import (
    detection,
    finished_excursions,
    inputs,
    lifecycle,
    sensor_monitor,
    site_alerts,
    site_problems,
    storage,
)
from hub.alerts.inputs import HourlyCounters
from hub.alerts.lifecycle import AlertState
from hub.alerts.models import Alert, AlertList, DetectedProblem
from hub.alerts.notifications.delivery import AlertNotifier, LogFunction
from hub.alerts.sensor_monitor import SensorMonitor
from hub.alerts.site_alerts import SiteAlerts
from hub.api import health_rows, rollout_rows, secret_delivery
from hub.intake.writer import StateWriter
from hub.keys import links
from hub.store.records import WriteBatch
from hub.store.state import HubState
from hub.store.storage_status import read_storage_status

ALERTS_DB_KEY = "alerts"
"""Key of the stored alerts in the database's metadata."""
CLOCK_OFFSET_METRIC = "clock_offset_s"
"""The device metric for how far the hub's clock is ahead of the device's."""
EVALUATION_INTERVAL = 10.0
"""Seconds between evaluations of the alert rules, so that an outage shows within a minute."""
RECIPIENTS_INTERVAL = 60.0
"""Seconds between two choices of the secrets' recipients, which run the scheduler."""
STARTUP_GRACE = 120.0
"""Seconds after a hub or broker start without most alert rules, so that devices can reconnect.

This is twice the grace period in `hub.fleet.devices`.
"""
STARTUP_KINDS = HUB_ALERTS | {
    "workload-down",
    "replica-unhealthy",
    "job-failed",
    "job-missed",
    "log-forwarding-failed",
    "metric-limit",
}
"""Alerts that do not mistake a device that has yet to reconnect for a failure."""
VOLUME_KINDS = frozenset({"data-left-behind", "data-lost", "volume-vanished"})
"""Alerts that can start that early too, but not resolve: a missing report may hide a volume."""
DOCUMENT_KINDS = frozenset({"certificate-ending", "secret-unsealed"})
"""Alerts that follow from stored documents, so they can resolve before devices reconnect."""
REFRESHED_KINDS = DOCUMENT_KINDS | {
    "disk-filling",
    "clock-wrong",
    "rollout-failed",
    "rollout-stuck",
    "upgrade-failed",
}
"""Alerts whose summary is correct even if some devices have yet to reconnect."""


class AlertEvaluator(Struct, kw_only=True):
    """Evaluates the alert rules and keeps the state between evaluations."""

    writer: StateWriter
    enqueue: Callable[[tuple[AlertRow, ...]], Mapping[str, str]] = lambda _: {}
    """Queues alert notifications, and returns the database entries to save with the alerts."""
    enqueue_updates: Callable[[tuple[AlertRow, ...]], None] = lambda _: None
    """Queues notifications for alerts that have gained subjects."""
    notifier: AlertNotifier | None = None
    """Has the receivers that are limited to sites."""
    failing_receivers: Callable[[], Mapping[str, str]] = dict
    config_problem: Callable[[], str] = str
    """Returns why ``alerts.toml`` cannot be used, or ""."""
    state: AlertState = field(default_factory=AlertState)
    sites: SiteAlerts = field(default_factory=SiteAlerts)
    reconnects: HourlyCounters = field(default_factory=HourlyCounters)
    restarts: HourlyCounters = field(default_factory=HourlyCounters)
    sensors: SensorMonitor = field(default_factory=SensorMonitor)
    published: AlertList = field(default_factory=AlertList)
    """The alerts that were last published to API and MQTT clients."""
    has_unsaved_changes: bool = False
    recipients_chosen_at: float = 0.0

    def load_stored_alerts(self) -> None:
        """Load the stored alerts; start with none if they are corrupt."""
        encoded = self.writer.get_db_metadata(ALERTS_DB_KEY) or "{}"
        try:
            stored = storage.decode_alerts(encoded)
        except decoding.DECODE_ERRORS:
            problem = "cannot read stored alerts; starting with no alerts"
            self.writer.emit_event("damaged", ALERTS_DB_KEY, problem)
            stored = AlertList()
        self.state = AlertState(alerts=stored)
        self._publish()

    async def evaluate(self) -> None:
        """Evaluate the rules once; raise `StoreError` if the result is not stored."""
        with suppress(StoreError):  # an unreadable database must not stop the alert about it
            await self.writer.roll_back()
        now = self.writer.clock()
        rows = self._collect_rows(now)
        rows = await self.sensors.complete_rows(self.writer, rows, self.state.alerts)
        problems = health.find_problems(rows)
        detected = self._detect_problems(problems, rows, self.state.alerts)
        state = lifecycle.update_alerts(self.state, detected, now)
        alerts, notified = finished_excursions.report_excursions(state.alerts, rows)
        self.state = structs.replace(state, alerts=alerts)
        if self.state.alerts != self.published:
            self._notify()
        self._evaluate_sites(problems, rows)
        # After a failed write, only another write shows whether the database works again.
        if self.has_unsaved_changes or self.sites.unsaved or self.writer.database.write_error:
            meta = {ALERTS_DB_KEY: storage.encode_alerts(self.published), **self.enqueue(())}
            await self.writer.database.commit(WriteBatch(meta=meta | self.sites.encode_unsaved()))
            self.has_unsaved_changes = False
            self.sites.unsaved.clear()
        if notified:
            await sensor_monitor.mark_notified(self.writer, notified)

    def _evaluate_sites(self, problems: Sequence[Problem], rows: FleetRows) -> None:
        """Update the alerts of the sites that have a dashboard link or a receiver of their own."""
        writer = self.writer
        valid = links.valid_share_links(writer.share_links, rows.ledger, rows.now)
        sites = {each.site for each in valid if each.site}
        sites.update(self.notifier.limited_sites if self.notifier else ())
        self.sites.track(sites, writer.get_db_metadata)
        series = writer.series.database.series
        by_site = site_problems.split_by_site(problems, rows, series, sites) if sites else {}
        for site, own in by_site.items():
            before = self.sites.states[site].alerts
            detected = self._detect_problems(own.problems, rows, before)
            after = self.sites.update(site, detected, own.excursions, rows)
            if after != before:
                self._notify_site(site, before, after)
        writer.site_alerts = {site: self.sites.rows(site) for site in sites}

    def _notify_site(self, site: str, before: AlertList, after: AlertList) -> None:
        changed = alerts_to_notify(before, after)
        updated = alerts_to_update(before, after)
        for alerts, is_update in ((changed, False), (updated, True)):
            rows = tuple(site_alerts.notification_row(each, site) for each in alerts)
            if rows and self.notifier:
                self.notifier.enqueue_for_site(site, rows, is_update=is_update)

    def _detect_problems(
        self, problems: Sequence[Problem], rows: FleetRows, alerts: AlertList
    ) -> tuple[DetectedProblem, ...]:
        """Return the problems that the hub knows enough about, and keep other alerts open."""
        state = self.writer.state
        now = rows.now
        skipped = frozenset[str]() if self.sensors.has_results else lifecycle.SENSOR_KINDS
        if is_ready_to_evaluate(state, now):
            return (*_sustain(alerts, skipped), *detection.detect(problems, rows))
        has_reports = state.subscribed_since <= now and not state.recovery.is_recovering
        can_resolve = STARTUP_KINDS if has_reports else HUB_ALERTS
        can_start = STARTUP_KINDS | VOLUME_KINDS if has_reports else HUB_ALERTS
        has_documents = state.can_sign
        if has_documents:
            can_resolve |= DOCUMENT_KINDS
        usable = []
        for problem in problems:
            if problem.kind.alert in can_start or problem.kind is Kind.CREDENTIAL_EXPIRING:
                usable.append(problem)
            elif has_documents and problem.kind.alert in REFRESHED_KINDS:
                usable.append(structs.replace(problem, can_start_alert=False))
        open_kinds = {alert.kind for alert in alerts.open}
        unchecked = _sustain(alerts, skipped | open_kinds.difference(can_resolve))
        # Of several problems with the same kind and subject, the last one counts.
        return (*unchecked, *detection.detect(usable, rows))

    def _notify(self) -> None:
        """Emit an event for each changed alert, and queue its notifications."""
        changed = alerts_to_notify(self.published, self.state.alerts)
        updated = tuple(alerts_to_update(self.published, self.state.alerts))
        for alert in (each for each in (*changed, *updated) if not each.duplicate_of):
            change = "ended" if alert.ended_at else "updated" if alert in updated else "began"
            text = f"{alert.kind} {change}: {alert.text}"
            parts = _event_fields(alert, self.writer.state)
            parts["outcome"] = change
            self.writer.emit_event("alert", join_truncated(alert.subjects), text, **parts)
        self.enqueue(tuple(alert.row for alert in changed))
        self.enqueue_updates(tuple(alert.row for alert in updated))
        self.has_unsaved_changes = True
        self._publish()

    def _publish(self) -> None:
        alerts = self.published = self.state.alerts
        self.writer.alerts = Alerts(
            alerts=tuple(each.row for each in alerts.open if not _is_listed_as_advisory(each)),
            advisories=tuple(each.row for each in alerts.open if _is_listed_as_advisory(each)),
            ended=tuple(each.row for each in alerts.ended),
        )
        self.writer.queue.queue_fleet_wide_messages()
        self.writer.changes.notify()

    def _collect_rows(self, now: float) -> FleetRows:
        """Add what only the running hub knows to the rows of its state."""
        writer = self.writer
        snapshot = rollout_rows.take_rollout_snapshot(writer.state, now)
        if abs(now - self.recipients_chosen_at) >= RECIPIENTS_INTERVAL:
            writer.state.secret_recipients = secret_delivery.choose_all_recipients(snapshot.fleet)
            self.recipients_chosen_at = now
        names: Iterable[str] = snapshot.fleet.statuses
        reconnects = {name: writer.reconnect_counts_by_device.get(name, 0) for name in names}
        self.reconnects = inputs.update_counters(self.reconnects, reconnects, now)
        self.restarts = inputs.update_counters(self.restarts, _restarts(writer.state), now)
        issued = inputs.issued_credentials(snapshot.fleet, writer.share_links, now)
        servers = (
            Credential("server", owner, validity.not_before, validity.not_after)
            for owner, validity in sorted(writer.server_certificates.items())
        )
        return structs.replace(
            health_rows.collect_rows(writer.state, now, snapshot),
            reconnects=self.reconnects.counts,
            reconnected_at=self.reconnects.last_increases,
            restarts=self.restarts.counts,
            just_restarted=self.restarts.increased_at(now),
            hub_storage=read_storage_status(writer.identity.folder, writer.database.write_error),
            image_store=writer.image_store,
            alert_config_problem=self.config_problem(),
            failing_receivers=self.failing_receivers(),
            dashboard_problem=writer.dashboard_problem,
            credentials=(*servers, *issued),
            clock_skews={name: self._clock_skew(name) for name in names},
        )

    def _clock_skew(self, node: str) -> float:
        """Return how many seconds a device's clock was ahead in its last metrics."""
        return -self.writer.history.latest_value(node, CLOCK_OFFSET_METRIC, 0.0)


async def run_alert_evaluation(writer: StateWriter, folder: Path, log: LogFunction) -> None:
    """Evaluate alerts until cancelled, notifying the receivers in ``folder``'s alerts.toml."""
    await writer.adopted.wait()
    delivery = AlertNotifier(writer=writer, folder=folder, log=log)
    delivery.load_outbox()
    evaluator = AlertEvaluator(
        writer=writer,
        enqueue=delivery.enqueue,
        enqueue_updates=delivery.enqueue_updates,
        notifier=delivery,
        failing_receivers=delivery.receiver_problems,
        config_problem=lambda: delivery.problem,
    )
    delivery.firing = lambda: (each.row for each in evaluator.published.open if each.is_told)
    delivery.firing_at_sites = evaluator.sites.firing
    evaluator.load_stored_alerts()
    async with asyncio.TaskGroup() as group:
        group.create_task(delivery.run())
        while True:
            await asyncio.sleep(EVALUATION_INTERVAL)
            try:
                await evaluator.evaluate()
            except StoreError as error:
                log(str(error))


def is_ready_to_evaluate(state: HubState, now: float) -> bool:
    """Return whether all alert rules can run, which requires knowing which devices are online."""
    return state.can_sign and now - state.subscribed_since >= STARTUP_GRACE


def alerts_to_notify(before: AlertList, after: AlertList) -> tuple[Alert, ...]:
    """Return the alerts to send a notification for: newly firing, or resolved after firing."""
    notified = {each.id for each in before.open if each.is_told}
    already_ended = {each.id for each in before.ended}
    started = (each for each in after.open if each.is_told and each.id not in notified)
    ended = (each for each in after.ended if each.id not in already_ended)
    return (*started, *ended)


def alerts_to_update(before: AlertList, after: AlertList) -> Iterator[Alert]:
    """Yield the alerts whose update is due, with the new subjects first: long lists are cut."""
    earlier = {each.id: each for each in before.open if each.is_told}
    for alert in after.open:
        if alert.id in earlier and earlier[alert.id].notified_at != alert.notified_at:
            new = sorted(set(earlier[alert.id].unannounced).intersection(alert.subjects))
            label = "again" if alert.announced_as_resumed else "new"
            yield structs.replace(
                alert,
                text=f"{alert.text} ({label}: {join_truncated(new)})",
                subjects=tuple(dict.fromkeys((*new, *alert.subjects))),
            )


def _is_listed_as_advisory(alert: Alert) -> bool:
    """Return whether the API lists an alert among the advisories instead of in ``alerts``.

    An advisory ``replication-lag`` alert, such as for data without a standby, stays in ``alerts``.
    Clients of release 0.4.0 read only that list, and expect to find it there.
    """
    return alert.is_advisory and alert.kind != "replication-lag"


def _sustain(alerts: AlertList, kinds: frozenset[str]) -> Iterator[DetectedProblem]:
    """Keep the alerts open whose rules cannot run."""
    for alert in alerts.open:
        if alert.kind in kinds:
            for subject in alert.subjects:
                yield DetectedProblem(kind=alert.kind, subject=subject, only_sustains=True)


def _event_fields(alert: Alert, state: HubState) -> EventFields:
    """Return the ``site`` and ``node`` fields for an alert's event, each only if unambiguous."""
    fields = EventFields()
    if len(alert.sites) == 1:
        fields["site"] = alert.sites[0]
    if len(alert.subjects) == 1 and alert.subjects[0] in state.ledger.names:
        fields["node"] = alert.subjects[0]
    return fields


def _restarts(state: HubState) -> Mapping[str, int]:
    return {
        restart_key(status.slot, latest.report.node): status.restarts
        for device, latest in state.reports.items()
        if not state.ledger.is_revoked(device)
        for status in latest.report.replicas
    }
