"""Alert rules for expiring keys and certificates, stuck rollouts and secrets."""

from collections.abc import Iterator

from edge import health_rules
from edge.health_rules import DAY, format_expiry
from edge.legible import few
from edge.trust.devices import VIEWER_PREFIX
from hub.alerts.shapes import Finding
from hub.alerts.situation import Situation
from hub.keys.enrolment import Issued

VIEWER_ENDS = 14 * DAY
DEVICE_ENDS = 0.25
"""Of the certificate's lifetime. Devices start renewing when a third is left."""
PROMOTE_AFTER = 24 * 3600.0
"""Seconds that a rollout may wait for promotion: the operator may be asleep."""
STUCK_AFTER = 60.0


def certificates(snapshot: Situation) -> Iterator[Finding]:
    """Yield device and read-only MQTT certificates that are overdue for renewal."""
    for device in snapshot.members:
        newest = _newest_certificate(snapshot, device.name)
        if newest is None:
            continue
        life, left = (
            newest.not_after - newest.issued_at,
            newest.not_after - snapshot.now,
        )
        if left < life * DEVICE_ENDS:
            what, where = f"the certificate of {device.name}", f"on {device.name}"
            yield Finding(
                kind="certificate-ending",
                subject=device.name,
                site=device.site,
                text=f"{what} {format_expiry(left)}: not renewed",
                advice=f"{where}: edge-node status, then journalctl -u edge-node",
                after=STUCK_AFTER,
                is_lasting=not device.is_reporting,  # it renews when it is back
            )
    for subject in sorted(snapshot.view.issued):
        newest = _newest_certificate(snapshot, subject)
        if newest is None or not subject.startswith(VIEWER_PREFIX):
            continue
        left = newest.not_after - snapshot.now
        if 0.0 < left < min(VIEWER_ENDS, (newest.not_after - newest.issued_at) / 2):
            name = subject.removeprefix(VIEWER_PREFIX)
            yield Finding(
                kind="certificate-ending",
                subject=f"dashboard {name}",
                text=f"the certificate of dashboard {name} {format_expiry(left)}",
                advice=f"edgectl mqtt certificate {name}",
            )


def keys(snapshot: Situation) -> Iterator[Finding]:
    """Yield operators whose key expires soon, after which they cannot sign."""
    trust = snapshot.view.ledger.trust
    for operator in trust.operators if trust else ():
        diagnosis = health_rules.check_operator_key(
            operator.name, operator.expires_at - snapshot.now
        )
        if diagnosis:
            yield Finding(
                kind="certificate-ending",
                subject=f"operator {operator.name}",
                text=diagnosis.summary,
                advice=diagnosis.advice,
            )


def rollouts(snapshot: Situation) -> Iterator[Finding]:
    """Yield rollouts that need an operator to continue."""
    for name, rollout in sorted(snapshot.courses.items()):
        memory, stranded = rollout.stage.memory, snapshot.stranded.get(name, ())
        what = f"revision {rollout.fleet.version} of {name}"
        why = f": {memory.reason}" if memory.reason else ""
        text, after = "", STUCK_AFTER
        if memory.phase == "paused" and memory.paused:
            text = f"{what} is paused{why}"
        elif memory.phase == "promotable":
            text, after = f"{what} is waiting to be promoted{why}", PROMOTE_AFTER
        elif memory.phase == "failed":
            text = f"{what} failed and was rolled back{why}"
        elif stranded:
            text = f"{what} is stuck on {few(stranded)}: no valid health proof is left"
        if text:
            yield Finding(
                kind="rollout-stuck",
                subject=name,
                text=text,
                advice=f"edgectl rollout status {name}",
                after=after,
            )


def secrets(snapshot: Situation) -> Iterator[Finding]:
    """Yield secrets that a workload uses but no device can decrypt."""
    ledger = snapshot.view.ledger
    available = {
        name
        for each in snapshot.members
        for name in _sealed_secrets(snapshot, each.device)
    }
    for deployment in sorted(ledger.deployments.values(), key=lambda each: each.name):
        names = {name for each in deployment.workloads for name in each.secrets}
        for full in sorted(f"{deployment.name}/{name}" for name in names):
            if full in available:
                continue
            text = f"secret {full} is sealed for no device"
            advice = "edgectl secret sync"
            if full not in ledger.secrets:
                text, advice = health_rules.missing_secret(full)
            yield Finding(
                kind="secret-unsealed",
                subject=full,
                text=text,
                advice=advice,
                after=STUCK_AFTER,
            )


def _sealed_secrets(snapshot: Situation, device: str) -> frozenset[str]:
    return snapshot.view.sealed.get(device, frozenset())


def _newest_certificate(snapshot: Situation, subject: str) -> Issued | None:
    issued = snapshot.view.issued.get(subject, ())
    return max(issued, key=lambda each: each.not_after, default=None)
