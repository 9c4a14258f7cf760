"""Device enrolment rules: certificate reuse, detection of cloned devices, and join tokens.

- A certificate is reissued for the same key only in the second half of its lifetime, so a device
  that asks repeatedly gets the same one.
- A client holds at most `CERTIFICATES_PER_CLIENT_MAX` at a time, so the revocation list stays
  small whatever a stolen device requests.
- A key is in use on two machines if one run of the device's daemon keeps sending new status reports
  after a later run has reported. A late duplicate of an old report is harmless.
- An unknown daemon run whose report counter is far behind means that the device's disk was
  restored. The hub sends it the counter to continue from.

`edge.trust` has the other enrolment rules.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import VoucherRow
from edge.documents import Report
from edge.trust import Ledger
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX

CERT_REUSE_LIFETIME_FRACTION = 0.5
"""A repeated request gets the same certificate until this fraction of its lifetime has passed.

Devices renew after two thirds of the lifetime; the margin allows for a wrong device clock.
"""
CERTIFICATES_PER_CLIENT_MAX = 8
BootAndSequence = tuple[int, int]
"""The boot counter and sequence number that order a device's status reports."""
REMEMBERED_DAEMON_STARTS_MAX = 16
"""How many recent runs of a device's daemon the hub remembers, to detect restored disks."""


class IssuedCertificate(Struct, frozen=True, kw_only=True, gc=False):
    """A certificate the hub's CA signed; times are seconds since the epoch."""

    serial: int
    subject: str
    key: str
    """The certificate's raw public key, in base64url."""
    issued_at: float
    not_after: float
    pem: bytes


def find_reusable_certificate(
    issued: Iterable[IssuedCertificate], key: str, now: float
) -> IssuedCertificate | None:
    """Return a certificate for ``key`` that is not yet due for renewal."""
    fresh = [each for each in issued if each.key == key and not _is_due(each, now)]
    return max(fresh, key=lambda each: each.not_after, default=None)


def is_at_certificate_limit(issued: Iterable[IssuedCertificate], now: float) -> bool:
    """Return whether a subject has the maximum number of unexpired certificates."""
    return sum(each.not_after > now for each in issued) >= CERTIFICATES_PER_CLIENT_MAX


def without_former_devices(
    issued: Iterable[IssuedCertificate], key: str, ledger: Ledger
) -> tuple[IssuedCertificate, ...]:
    """Return the certificates that count towards the limit of the device that has ``key``.

    The certificates of revoked devices do not count. Otherwise a device could be replaced under the
    same name only a few times.
    """
    former = _revoked_keys(ledger) - {key}
    return tuple(each for each in issued if each.key not in former)


def _revoked_keys(ledger: Ledger) -> set[str]:
    members = (each.member for each in ledger.members.values())
    return {each.keys.tls for each in members if ledger.is_revoked(each.device)}


def revoked_serials(
    issued: Mapping[str, Sequence[IssuedCertificate]], ledger: Ledger, now: float
) -> frozenset[int]:
    """Return the serial numbers of revoked certificates that have not expired.

    Includes those of a revoked device whose name another device now uses.
    """
    revoked_keys = _revoked_keys(ledger)
    return frozenset(
        each.serial
        for subject, certificates in issued.items()
        for each in certificates
        if each.not_after > now and (each.key in revoked_keys or is_revoked(subject, ledger))
    )


def is_revoked(subject: str, ledger: Ledger) -> bool:
    """Return whether a certificate subject is a revoked device; False for read-only clients."""
    if subject.startswith(READ_ONLY_CLIENT_PREFIX):
        return False
    return ledger.is_revoked(ledger.names.get(subject, ""))


def revoked_device_names(ledger: Ledger) -> tuple[str, ...]:
    """Return the names of revoked devices, sorted."""
    return tuple(sorted(name for name in ledger.names if is_revoked(name, ledger)))


def detect_cloned_key(report: Report, newest: Report, last: BootAndSequence | None) -> str | None:
    """Return a warning if a device's outdated status report shows that its key was cloned.

    ``last`` is the newest report counter received from the daemon run that sent the report.
    """
    if last is None or (report.boot, report.seq) <= last:
        return None
    late, held = (f"{each.boot}.{each.seq}" for each in (report, newest))
    return (
        f"{report.node} reports from two machines (report {late} came after {held}), "
        "so its key was copied: revoke it and enrol it again"
    )


def is_from_restored_disk(report: Report, instances: Iterable[str]) -> bool:
    """Return whether an outdated status report comes from a device whose disk was restored.

    ``instances`` are the IDs of this device's daemon runs that the hub accepted before.
    """
    return report.instance not in instances


def record_daemon_start(instances: tuple[str, ...], instance: str) -> tuple[str, ...]:
    """Add the ID of a device's daemon run to the known IDs, dropping the oldest if too many."""
    if instance in instances:
        return instances
    return (*instances, instance)[-REMEMBERED_DAEMON_STARTS_MAX:]


def join_token_rows(ledger: Ledger) -> tuple[VoucherRow, ...]:
    """Return an API row for each join token, with its number of uses."""
    revoked = frozenset(ledger.revocation.vouchers if ledger.revocation else ())
    return tuple(
        VoucherRow(
            id=each.id,
            site=each.site,
            labels=each.labels,
            uses=each.uses,
            used=len(ledger.uses.get(each.id, ())),
            opens_at=each.opens_at,
            closes_at=each.closes_at,
            approve=each.approve,
            revoked=each.id in revoked,
        )
        for each in sorted(ledger.vouchers.values(), key=lambda each: each.id)
    )


def _is_due(issued: IssuedCertificate, now: float) -> bool:
    life = issued.not_after - issued.issued_at
    return now >= issued.issued_at + CERT_REUSE_LIFETIME_FRACTION * life
