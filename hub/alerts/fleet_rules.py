"""Alert rules for the hub's storage, expiring keys and certificates, rollouts and secrets."""

from collections.abc import Iterator

from edge import health_rules
from edge.health_rules import format_expiry
from edge.text_utils import join_truncated
from edge.units import DAY
from hub.alerts.device_rules import DISK_ALERT_HYSTERESIS
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem
from hub.keys.enrolment import IssuedCertificate

DEVICE_CERT_WARNING_FRACTION = 0.25
"""Alert when less than this fraction of a device certificate's lifetime is left.

Devices start renewing when a third is left.
"""
PROMOTION_ALERT_DELAY = DAY  # the operator may be asleep
"""Seconds that a rollout may wait for an operator to promote it before an alert is raised."""
DEFAULT_ALERT_DELAY = 60.0
RECEIVER_ALERT_DELAY = 300.0
"""Seconds without a successful delivery before an alert; a receiver's restart takes less."""


def check_hub_storage(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield a problem if the hub cannot write, and one if its disk is low on space."""
    if failure := health_rules.check_hub_writes(snapshot.storage):
        yield DetectedProblem(
            kind="hub-write-failed", subject="hub", text=failure.summary, advice=failure.advice
        )
    if low := health_rules.check_hub_disk(snapshot.storage, DISK_ALERT_HYSTERESIS):
        yield DetectedProblem(
            kind="hub-disk-filling",
            subject="hub",
            text=low.summary,
            advice=low.advice,
            only_sustains=bool(failure) or not health_rules.check_hub_disk(snapshot.storage),
        )


def check_image_store(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the images that the hub has lost, and a problem if its image store is nearly full."""
    store = snapshot.image_store
    for image_id, (text, advice) in health_rules.check_missing_images(store).items():
        yield DetectedProblem(
            kind="image-missing", subject=image_id[7:19], text=text, advice=advice
        )
    if low := health_rules.check_image_store(store, DISK_ALERT_HYSTERESIS):
        yield DetectedProblem(
            kind="image-store-filling",
            subject="hub",
            text=low.summary,
            advice=low.advice,
            only_sustains=not health_rules.check_image_store(store),
        )


def check_notification_config(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield a problem if ``alerts.toml`` is unusable, as notifications may then reach nobody."""
    if snapshot.config_problem:
        yield DetectedProblem(
            kind="alert-config-invalid",
            subject="alerts.toml",
            text=snapshot.config_problem,
            advice="on the hub, as root: edge-hub test-alert",
        )


def check_receivers(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the receivers whose last delivery failed."""
    for name, error in sorted(snapshot.failing_receivers.items()):
        yield DetectedProblem(
            kind="notifications-failing",
            subject=name,
            text=f"{name} does not get notifications: {error}",
            advice="on the hub, as root: edge-hub test-alert",
            delay=RECEIVER_ALERT_DELAY,
        )


def check_dashboard(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield a problem if the shared dashboard's port cannot be opened."""
    if snapshot.dashboard_problem:
        yield DetectedProblem(
            kind="dashboard-down",
            subject="hub",
            text=f"the shared dashboard is off: {snapshot.dashboard_problem}",
            advice="on the hub: ss -ltnp",
        )


def check_certificate_expiry(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield device certificates that are overdue for renewal."""
    for device in snapshot.approved_devices:
        newest = _newest_certificate(snapshot, device.name)
        if newest is None:
            continue
        life = newest.not_after - newest.issued_at
        left = newest.not_after - snapshot.now
        if left < life * DEVICE_CERT_WARNING_FRACTION:
            what = f"the certificate of {device.name}"
            where = f"on {device.name}"
            yield DetectedProblem(
                kind="certificate-ending",
                subject=device.name,
                site=device.site,
                text=f"{what} {format_expiry(left)}: not renewed",
                advice=f"{where}: edge-node status, then journalctl -u edge-node",
                delay=DEFAULT_ALERT_DELAY,
                only_sustains=not device.is_reporting,  # it renews when it is back
            )


def check_operator_keys(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield operators whose key expires soon, after which they cannot sign."""
    trust = snapshot.view.ledger.trust
    for operator in trust.operators if trust else ():
        left = operator.expires_at - snapshot.now
        if diagnosis := health_rules.check_operator_key_expiry(operator.name, left):
            yield DetectedProblem(
                kind="certificate-ending",
                subject=f"operator {operator.name}",
                text=diagnosis.summary,
                advice=diagnosis.advice,
            )


def check_stuck_rollouts(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield rollouts that need an operator to continue."""
    for name, rollout in sorted(snapshot.rollouts.items()):
        memory = rollout.step.memory
        stranded = snapshot.stranded.get(name, ())
        what = f"revision {rollout.scope.version} of {name}"
        why = f": {memory.reason}" if memory.reason else ""
        text = ""
        after = DEFAULT_ALERT_DELAY
        if memory.phase == "paused" and memory.paused:
            text = f"{what} is paused{why}"
        elif memory.phase == "promotable":
            text = f"{what} is waiting to be promoted{why}"
            after = PROMOTION_ALERT_DELAY
        elif memory.phase == "failed":
            remaining = join_truncated(rollout.scope.nodes_on_new_revision)
            exception = f", except on {remaining}" if remaining else ""
            text = f"{what} failed and was rolled back{exception}{why}"
        elif memory.phase == "aborted" and (nodes := rollout.scope.nodes_on_new_revision):
            text = f"{what} was aborted, but is still on {join_truncated(nodes)}"
        elif stranded:
            text = f"{what} is stuck on {join_truncated(stranded)}: no valid health report remains"
        if text:
            advice = f"edgectl rollout status {name}"
            yield DetectedProblem(
                kind="rollout-stuck", subject=name, text=text, advice=advice, delay=after
            )


def check_undecryptable_secrets(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield secrets that a workload uses but no device can decrypt."""
    ledger = snapshot.view.ledger
    sealed = snapshot.view.sealed
    available = {name for each in snapshot.approved_devices for name in sealed.get(each.device, ())}
    for deployment in sorted(ledger.deployments.values(), key=lambda each: each.name):
        names = {name for each in deployment.workloads for name in each.secrets}
        for full in sorted(f"{deployment.name}/{name}" for name in names):
            if full in available:
                continue
            text = f"secret {full} is not encrypted for any device"
            advice = "edgectl secret sync"
            if full not in ledger.secrets:
                text, advice = health_rules.diagnose_missing_secret(full)
            yield DetectedProblem(
                kind="secret-unsealed",
                subject=full,
                text=text,
                advice=advice,
                delay=DEFAULT_ALERT_DELAY,
            )


def _newest_certificate(snapshot: AlertInput, subject: str) -> IssuedCertificate | None:
    issued = snapshot.view.issued.get(subject, ())
    return max(issued, key=lambda each: each.not_after, default=None)
