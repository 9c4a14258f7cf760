"""Alert rules for signing keys that expire soon, have expired or were removed."""

from collections.abc import Iterator

from edge import health_rules
from edge.documents import Report
from edge.trust import authority, release_rules, succession
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem


def check_restricted_keys(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the deploy keys and read-only operators that expire soon."""
    for key in snapshot.view.ledger.restricted_keys.values():
        left = key.expires_at - snapshot.now
        if not key.is_removed and left <= health_rules.KEY_EXPIRY_WARNING_SECONDS:
            command = "deploy-key" if key.role == "deploy" else "operator"
            yield DetectedProblem(
                kind="certificate-ending",
                subject=key.title,
                text=f"{key.title} {health_rules.format_expiry(left)}",
                advice=f"edgectl {command} renew {key.name}, on the machine with the root key",
            )


def check_lapsed_signers(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the documents in force that new devices would reject because of their signers."""
    ledger = snapshot.view.ledger
    for name, revision in sorted(ledger.deployments.items()):
        if problem := release_rules.lapsed_authority(ledger, revision, snapshot.now):
            yield DetectedProblem(
                kind="certificate-ending",
                subject=f"{'release' if revision.released else 'revision'} of {name}",
                text=f"new devices cannot run revision {revision.version} of {name}: {problem}",
                advice=f"deploy {name} again as an operator",
            )
    for name, state in sorted(snapshot.rollouts.items()):
        number = state.spec.newest.fallback if state.step.memory.is_rollback else 0
        old = snapshot.view.cache.history.revision(name, number)
        if old and (why := succession.lapsed_rollback_target(old.envelope, ledger, snapshot.now)):
            yield DetectedProblem(
                kind="certificate-ending",
                subject=f"rollback target of {name}",
                text=f"new devices cannot run revision {number} of {name}: {why}",
                advice=f"deploy a working revision of {name} as an operator",
            )
    for name in sorted(succession.lapsed_documents(ledger, snapshot.now)):
        text, advice = health_rules.diagnose_lapsed_devices(name)
        yield DetectedProblem(
            kind="certificate-ending", subject=f"devices of {name}", text=text, advice=advice
        )
    yield from _check_deletions(snapshot)
    if problem := authority.lapsed_signers(ledger, "revocation", snapshot.now):
        text, advice = health_rules.diagnose_lapsed_revocations(problem)
        yield DetectedProblem(
            kind="certificate-ending", subject="revocation list", text=text, advice=advice
        )


def _check_deletions(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    devices = snapshot.approved_devices
    reported = ((each.name, _versions(each.latest.report)) for each in devices if each.latest)
    missed = succession.missed_deletions(snapshot.view.ledger, reported, snapshot.now)
    for name, holders in missed.items():
        text, advice = health_rules.diagnose_missed_deletion(name, holders)
        yield DetectedProblem(
            kind="certificate-ending", subject=f"deletion of {name}", text=text, advice=advice
        )


def _versions(report: Report) -> Iterator[tuple[str, int]]:
    return ((each.stream, each.version) for each in report.held)
