"""Documents in force that new devices reject, because their signer was removed or has expired."""

from collections.abc import Iterator, Sequence

from edge.health.problems import Kind, Problem, Subject
from edge.health.rows import FleetRows
from edge.trust import Ledger, authority, release_rules
from edge.util.text_utils import join_truncated


def check_documents(rows: FleetRows) -> Iterator[Problem]:
    yield from map(lapsed_operator_problem, rows.lapsed_operators)
    for name, devices in rows.missed_deletions.items():
        yield missed_deletion_problem(name, devices)
    if problem := check_revocation_list(rows.ledger, rows.trusted_now):
        yield problem


def check_revisions(rows: FleetRows) -> Iterator[Problem]:
    for name, why in sorted(rows.lapsed_rollbacks.items()):
        subject = Subject(f"rollback target of {name}", deployment=name)
        risk = "its replicas cannot fail over to them"
        summary = f"{name} rolled back to a revision that new devices reject: {why}; {risk}"
        advice = f"deploy a working revision of {name} as an operator"
        yield Problem(Kind.REVISION_SIGNER_LAPSED, subject, "error", summary, advice)
    for name, revision in sorted(rows.ledger.deployments.items()):
        if why := release_rules.lapsed_authority(rows.ledger, revision, rows.trusted_now):
            noun = "release" if revision.released else "revision"
            subject = Subject(f"{noun} of {name}", deployment=name)
            summary = f"new devices cannot run revision {revision.version} of {name}: {why}"
            renew = "renew an expired key: edgectl operator renew, deploy-key renew"
            advice = f"deploy {name} again as an operator, or {renew}"
            yield Problem(Kind.REVISION_SIGNER_LAPSED, subject, "warning", summary, advice)


def check_revocation_list(ledger: Ledger, now: float) -> Problem | None:
    why = authority.lapsed_signers(ledger, "revocation", now)
    if not why:
        return None
    summary = f"new devices and operators reject the revocation list: {why}"
    advice = "sign it again: create a join token, then revoke it with `edgectl token revoke`"
    return Problem(Kind.SIGNER_LAPSED, Subject("revocation list"), "warning", summary, advice)


def lapsed_operator_problem(operator: str) -> Problem:
    summary = (
        f"a removed or expired key of {operator} signed join tokens, approvals, site settings or "
        "rollout commands in use; new devices reject them, and failover and replication can fail"
    )
    advice = f"edgectl operator countersign {operator}"
    return Problem(Kind.SIGNER_LAPSED, Subject(f"devices of {operator}"), "error", summary, advice)


def missed_deletion_problem(name: str, devices: Sequence[str]) -> Problem:
    summary = (
        f"{name} was deleted, but can still run on {join_truncated(devices)}: "
        "the key that signed the deletion was removed or has expired"
    )
    advice = f"edgectl delete {name}"
    return Problem(Kind.SIGNER_LAPSED, Subject(f"deletion of {name}"), "error", summary, advice)
