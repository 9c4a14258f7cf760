"""Alert rules for copies that are behind, and for diverged and vanished volumes."""

from collections.abc import Iterator

from edge import replicated_data
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem
from hub.api import rows
from hub.fleet import replication

LAG_ALERT_DELAY = 120.0
"""Seconds before an alert; enough to choose a standby after a deploy, a failover or a move."""
FIRST_SYNC_ALERT_DELAY = 600.0
"""The delay while a standby receives its first copy, which transfers the whole volume."""


def check_replication_lag(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield replicated workloads with a copy that is missing or older than ``max_lag``."""
    view = snapshot.view
    targets = view.targets
    if not replicated_data.uses_replication(targets.revisions):
        return
    devices = replication.device_data(view.statuses.values(), snapshot.now)
    for unit in replicated_data.find_lagging_units(
        targets.deployments, devices, rows.replica_rows(view), targets.previous
    ):
        yield DetectedProblem(
            kind="replication-lag",
            subject=unit.slot,
            site=unit.device.site,
            text=unit.summary,
            advice=unit.advice,
            delay=FIRST_SYNC_ALERT_DELAY if unit.is_syncing_first_copy else LAG_ALERT_DELAY,
            only_sustains=not unit.device.is_reporting,
        )


def check_diverged_volumes(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the volumes that were kept after a split, a failover or a move replaced them."""
    view = snapshot.view
    with_volumes = (device for device in view.statuses.values() if device.volumes)
    devices = replication.device_data(with_volumes, snapshot.now)
    for volume in replicated_data.find_diverged_volumes(view.targets.deployments, devices):
        yield DetectedProblem(
            kind="data-left-behind",
            subject=volume.name,
            site=volume.site,
            text=volume.summary,
            advice=volume.advice,
        )


def check_vanished_volumes(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the replicated volumes that lost all of their files across a boot."""
    view = snapshot.view
    devices = replication.device_data((e for e in view.statuses.values() if e.data), snapshot.now)
    for volume in replicated_data.find_vanished_volumes(view.ledger.deployments, devices):
        yield DetectedProblem(
            kind="volume-vanished",
            subject=volume.name,
            site=volume.site,
            text=volume.summary,
            advice=volume.advice,
        )
