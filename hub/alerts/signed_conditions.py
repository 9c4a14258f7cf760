"""What can be wrong with what was signed: keys, certificates, rollouts, secrets."""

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
"""Of a certificate's life. Devices renew with a third left, and try again since."""
PROMOTE_AFTER = 24 * 3600.0
"""Seconds that a rollout may wait for its promote: whoever began it may sleep."""
STUCK_AFTER = 60.0


def certificates(seen: Situation) -> Iterator[Finding]:
    """Yield certificates that nobody renews, of devices and of dashboards."""
    for standing in seen.members:
        newest = _newest(seen, standing.name)
        if newest is None:
            continue
        life, left = newest.not_after - newest.issued_at, newest.not_after - seen.now
        if left < life * DEVICE_ENDS:
            what, where = f"the certificate of {standing.name}", f"on {standing.name}"
            yield Finding(
                kind="certificate-ending",
                subject=standing.name,
                site=standing.site,
                text=f"{what} {format_expiry(left)}: not renewed",
                advice=f"{where}: edge-node status, then journalctl -u edge-node",
                after=STUCK_AFTER,
                is_lasting=not standing.is_reporting,  # it renews when it is back
            )
    for subject in sorted(seen.view.issued):
        newest = _newest(seen, subject)
        if newest is None or not subject.startswith(VIEWER_PREFIX):
            continue
        left = newest.not_after - seen.now
        if 0.0 < left < min(VIEWER_ENDS, (newest.not_after - newest.issued_at) / 2):
            name = subject.removeprefix(VIEWER_PREFIX)
            yield Finding(
                kind="certificate-ending",
                subject=f"dashboard {name}",
                text=f"the certificate of dashboard {name} {format_expiry(left)}",
                advice=f"edgectl mqtt certificate {name}",
            )


def keys(seen: Situation) -> Iterator[Finding]:
    """Yield operators whose key ends soon: they could sign nothing then."""
    trust = seen.view.ledger.trust
    for each in trust.operators if trust else ():
        diagnosis = health_rules.check_operator_key(
            each.name, each.expires_at - seen.now
        )
        if diagnosis:
            yield Finding(
                kind="certificate-ending",
                subject=f"operator {each.name}",
                text=diagnosis.summary,
                advice=diagnosis.advice,
            )


def rollouts(seen: Situation) -> Iterator[Finding]:
    """Yield rollouts that wait for a person."""
    for name, course in sorted(seen.courses.items()):
        memory, left = course.stage.memory, seen.stranded.get(name, ())
        what = f"revision {course.fleet.version} of {name}"
        why = f": {memory.reason}" if memory.reason else ""
        text, after = "", STUCK_AFTER
        if memory.phase == "paused" and memory.paused:
            text = f"{what} is paused{why}"
        elif memory.phase == "promotable":
            text, after = f"{what} waits for its promote{why}", PROMOTE_AFTER
        elif memory.phase == "failed":
            text = f"{what} failed and was taken back{why}"
        elif left:
            text = f"{what} cannot go on at {few(left)}: no proof is left that counts"
        if text:
            yield Finding(
                kind="rollout-stuck",
                subject=name,
                text=text,
                advice=f"edgectl rollout status {name}",
                after=after,
            )


def secrets(seen: Situation) -> Iterator[Finding]:
    """Yield secrets that a workload asks for and no device can open."""
    ledger = seen.view.ledger
    open_to = {name for each in seen.members for name in _sealed(seen, each.device)}
    for deployment in sorted(ledger.deployments.values(), key=lambda each: each.name):
        names = {name for each in deployment.workloads for name in each.secrets}
        for full in sorted(f"{deployment.name}/{name}" for name in names):
            if full in open_to:
                continue
            text, advice = (
                f"secret {full} is sealed for no device",
                "edgectl secret sync",
            )
            if full not in ledger.secrets:
                text, advice = health_rules.missing_secret(full)
            yield Finding(
                kind="secret-unsealed",
                subject=full,
                text=text,
                advice=advice,
                after=STUCK_AFTER,
            )


def _sealed(seen: Situation, device: str) -> frozenset[str]:
    return seen.view.sealed.get(device, frozenset())


def _newest(seen: Situation, subject: str) -> Issued | None:
    found = seen.view.issued.get(subject, ())
    return max(found, key=lambda each: each.not_after, default=None)
