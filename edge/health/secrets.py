"""Secrets that are missing or undelivered, and unfinished rotations."""

from collections.abc import Iterator, Sequence

from edge.health.problems import Kind, Problem, deployment_subject
from edge.health.rows import FleetRows
from edge.secrets import secret_values
from edge.status import rotation_status
from edge.trust import Ledger
from edge.util.text_utils import join_truncated


def used_secrets(ledger: Ledger) -> set[str]:
    """Return the full names of the fleet-wide secrets that the newest revisions use."""
    return {
        name
        for deployment in ledger.deployments.values()
        for name in secret_values.fleet_wide_values(deployment.name, deployment.workloads)
    }


def check_delivery(rows: FleetRows) -> Iterator[Problem]:
    for (name, _), values in secret_values.group_by_secret(rows.missing_secrets).items():
        summary = f"secret {join_truncated(values)} is used, but the hub has no value for it"
        advice = secret_values.set_command(*values)
        yield Problem(Kind.SECRET_MISSING, deployment_subject(name), "error", summary, advice)
    for name, devices in sorted(rows.undelivered_secrets.items()):
        yield _undelivered_secret(rows, name, sorted(devices))
    readable = {name for row in rows.devices.values() if row.approved for name in row.sealed}
    explained = {*rows.missing_secrets, *rows.undelivered_secrets}
    for name in sorted(used_secrets(rows.ledger) - readable - explained):
        summary = f"secret {name} is not encrypted for any device"
        advice = "edgectl secret sync"
        yield Problem(Kind.SECRET_UNDELIVERED, deployment_subject(name), "warning", summary, advice)


def _undelivered_secret(rows: FleetRows, name: str, devices: Sequence[str]) -> Problem:
    sites = {rows.devices[each].site for each in devices if each in rows.devices}
    subject = deployment_subject(name, min(sites) if len(sites) == 1 else "")
    summary = f"secret {name} was not delivered to {join_truncated(devices)}"
    advice = "edgectl secret sync (if this recurs after each failover or drain, raise `takers`)"
    if rows.unverified_documents:
        advice += f"; if a removed key signed it: {secret_values.set_command(name)}"
    not_approved = rows.unapproved_devices.get(subject.deployment, ())
    if unapproved := [device for device in devices if device in not_approved]:
        summary += f"; not approved: {join_truncated(unapproved)}"
        device_name = unapproved[0] if len(unapproved) == 1 else "NAME"
        advice = f"edgectl node approve {device_name}, if you recognise the device; then {advice}"
    return Problem(Kind.SECRET_UNDELIVERED, subject, "error", summary, advice)


def check_rotations(rows: FleetRows) -> Iterator[Problem]:
    rotating = {row.deployment for row in rows.replicas if row.rotation not in {"", "current"}}
    for name in sorted(rotating):
        progress = rotation_status.rotation_progress(name, rows.replicas)
        subject = deployment_subject(name)
        summary = f"{name}: {progress.summary}"
        if progress.failed:
            yield Problem(Kind.ROTATION_FAILED, subject, "error", summary, progress.advice)
        else:
            advice = f"edgectl rollout status {name}"
            yield Problem(Kind.ROTATION_UNFINISHED, subject, "notice", summary, advice)
