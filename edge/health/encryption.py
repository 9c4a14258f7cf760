"""Checks for encrypted devices, and the advice for whatever waits for a locked one."""

from collections.abc import Iterable, Iterator, Mapping

from edge.api.nodes import NodeRow
from edge.documents import schemas
from edge.encryption import reasons
from edge.encryption.labels import is_encrypted
from edge.health.problems import Kind, Problem, device_subject
from edge.health.rows import FleetRows
from edge.model.encryption import EncryptionStatus


def describe_lock(row: NodeRow) -> str:
    """Return why a device is locked. Its present address is the hub's, as a thief could lie."""
    status = row.encryption
    if status is None or not (row.reporting and status.is_locked):
        return "locked, and cannot reach the hub"
    text = f"locked: {reasons.describe_lock(status)}"
    if row.unlock_address not in text:
        text += f"; the hub sees it at {row.unlock_address}"
    return text


def unlock_command(names: Iterable[str]) -> str:
    return f"edgectl node unlock {' '.join(sorted(names))}"


def unlock_advice(names: Iterable[str]) -> str:
    """Return the remedy for data that is on locked devices."""
    return f"a locked device loses no data; unless it was stolen, run `{unlock_command(names)}`"


def summarise_state(labels: Mapping[str, str], status: EncryptionStatus | None) -> str:
    """Return the inventory's word for a device; its signed label alone proves no encryption."""
    if not is_encrypted(labels):
        return "no"
    if status is None:
        return "unconfirmed"
    return "locked" if status.is_locked else "yes"


def list_unlockers(status: EncryptionStatus | None) -> tuple[str, ...]:
    if status is None:
        return ()
    return (
        *(["hub"] if status.has_hub else []),
        *(f"neighbour:{each}" for each in status.neighbours),
        *(f"operator:{each.replace(' ', '-')}" for each in dict.fromkeys(status.operators)),
    )


def check_unlockers(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each device that needs an operator after a reboot or a power cut."""
    for name, row in rows.devices.items():
        status = row.encryption
        if status is None or status.is_locked or _starts_unattended(status):
            continue
        neighbours = (rows.devices[each] for each in status.neighbours if each in rows.devices)
        if any(each.encryption and _starts_unattended(each.encryption) for each in neighbours):
            continue
        event = "a power cut of its site" if status.neighbours else "a reboot"
        cause = reasons.describe_hub_problem(status) or "the hub has no key slot for it yet"
        advice = f"run `edgectl node unlock {name}` then, or see the guide to encryption"
        if not status.neighbours:
            advice = f"approve an encrypted neighbour with `edgectl node approve`; or {advice}"
        summary = f"only an operator can unlock {name} after {event}: {cause}"
        yield Problem(Kind.MANUAL_UNLOCK, device_subject(row), "notice", summary, advice)


def _starts_unattended(status: EncryptionStatus) -> bool:
    return status.has_hub or status.boots_offline


def check_labels(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each device that has enrolled unencrypted with a token for encryption."""
    for name, row in rows.devices.items():
        if is_mislabelled(rows, row):
            yield Problem(
                Kind.DEVICE_DEGRADED,
                device_subject(row),
                "error",
                f"{name} runs nothing: its join token asks for encryption, which its release lacks",
                f"install the latest edge-node on an empty disk; run `edgectl node replace {name}`",
                code="not-encrypted",
            )


def is_mislabelled(rows: FleetRows, row: NodeRow) -> bool:
    """UNTIL 0.8.0: a later release refuses to run anything by itself."""
    return 0 < row.schema <= schemas.OLDEST_SCHEMA and is_encrypted(rows.ledger.labels_of(row.id))
