"""Tracks which read-only MQTT certificates (``view.<name>``) are valid.

A certificate is invalid once it expires or is revoked, or once the operator who requested it is
removed or loses fleet-wide permissions. Requesters and revocations are recorded by the
certificate's public key, so replaying a signed request cannot undo a revocation.

Earlier releases did not record the requester, and the hub stores only the newest request for each
name. An older certificate may therefore belong to any operator who had fleet-wide permissions. It
is valid only while all those operators still have them.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec
from msgspec import Struct, field

from edge.api.access import CertificateRow
from edge.documents import CertificateRequest, Trust
from edge.trust import Accepted, Ledger, authority
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX
from edge.util import decoding
from hub.keys import readers
from hub.keys.enrolment import IssuedCertificate

SIGNERS_META_KEY = "viewer-signers"
"""Database key for who requested each read-only MQTT certificate."""
REVOKED_META_KEY = "revoked-viewers"
"""Database key for the revoked ones."""

CertificatesBySubject = Mapping[str, Sequence[IssuedCertificate]]


class ReadOnlyCertificates(Struct, kw_only=True):
    """Records who requested each read-only MQTT certificate, and which ones are revoked."""

    signers: dict[str, frozenset[str]] = field(default_factory=dict)
    """The keys of the operators who requested each certificate, by the certificate's key."""
    revoked: frozenset[str] = frozenset()
    """Public keys of revoked certificates."""
    ever_unscoped: set[str] = field(default_factory=set)
    """The public keys of all operators who have ever had fleet-wide permissions."""

    def load(self, meta: Mapping[str, str]) -> None:
        """Load the requesters and revocations of read-only MQTT certificates from the database."""
        self.signers.update(_decode_signers(meta.get(SIGNERS_META_KEY, "")))
        self.revoked = frozenset(meta.get(REVOKED_META_KEY, "").split())

    def record_requester(self, accepted: Accepted) -> None:
        """Record who signed a certificate request, or which operators have fleet-wide access."""
        match accepted.document:
            case CertificateRequest(subject=subject, key=key) if is_read_only_subject(subject):
                self.signers[key] = accepted.signers
            case Trust(operators=operators):
                unscoped = (o for o in operators if authority.is_fleet_wide_scope(o.scope))
                self.ever_unscoped.update(o.key for o in unscoped)
            case _:
                pass

    def encode_requesters(self, issued: CertificatesBySubject) -> dict[str, str]:
        """Return the database entry that lists which operators requested each certificate."""
        keys = {each.key for each in read_only_certificates(issued)} & self.signers.keys()
        signers = {key: sorted(self.signers[key]) for key in sorted(keys)}
        return {SIGNERS_META_KEY: msgspec.json.encode(signers).decode()}

    def is_revoked(self, certificate: IssuedCertificate, ledger: Ledger) -> bool:
        """Return whether a certificate was revoked, or its requester lost fleet-wide access."""
        if certificate.key in self.revoked:
            return True
        signers = self.signers.get(certificate.key)
        if signers is None:
            return not self.ever_unscoped <= readers.fleet_wide_operator_keys(ledger)
        return not readers.may_grant_read_access(ledger, signers)

    def rows(
        self, issued: CertificatesBySubject, ledger: Ledger, now: float
    ) -> tuple[CertificateRow, ...]:
        """Return the unexpired certificates for the API."""
        certificates = read_only_certificates(issued)
        return tuple(self._row(each, ledger, now) for each in certificates if each.not_after > now)

    def expired_rows(
        self, issued: CertificatesBySubject, ledger: Ledger, now: float
    ) -> tuple[CertificateRow, ...]:
        """Return the certificates that expired without being renewed or revoked."""
        rows = (self._row(each, ledger, now) for each in newest_read_only_certificates(issued))
        return tuple(row for row in rows if row.is_expired and not row.is_revoked)

    def _row(self, certificate: IssuedCertificate, ledger: Ledger, now: float) -> CertificateRow:
        return CertificateRow(
            name=certificate.subject.removeprefix(READ_ONLY_CLIENT_PREFIX),
            serial=f"{certificate.serial:x}",
            operators=self._operators(certificate, ledger),
            issued_at=certificate.issued_at,
            ends_at=certificate.not_after,
            is_revoked=self.is_revoked(certificate, ledger),
            is_expired=certificate.not_after <= now,
        )

    def _operators(self, certificate: IssuedCertificate, ledger: Ledger) -> tuple[str, ...]:
        keys = ledger.operators.keys() & self.signers.get(certificate.key, frozenset())
        return tuple(sorted(readers.operator_name(ledger, key) for key in keys))


def is_read_only_subject(subject: str) -> bool:
    """Return whether a certificate's subject is a read-only MQTT client and not a device."""
    return subject.startswith(READ_ONLY_CLIENT_PREFIX)


def read_only_certificates(issued: CertificatesBySubject) -> list[IssuedCertificate]:
    """Return the read-only MQTT certificates, sorted by subject."""
    subjects = sorted(filter(is_read_only_subject, issued))
    return [each for subject in subjects for each in issued[subject]]


def newest_read_only_certificates(issued: CertificatesBySubject) -> list[IssuedCertificate]:
    """Return the certificate of each read-only MQTT client that expires last."""
    groups = (issued[subject] for subject in sorted(filter(is_read_only_subject, issued)))
    return [max(group, key=lambda each: each.not_after) for group in groups if group]


def add_revoked_keys(stored: str, revoked: Iterable[IssuedCertificate]) -> str:
    """Return the stored list of revoked public keys, with these certificates' keys added."""
    return " ".join(sorted({*stored.split(), *(each.key for each in revoked)}))


def _decode_signers(stored: str) -> dict[str, frozenset[str]]:
    """Decode who requested each certificate. Corrupt data yields no entries, which fails safe."""
    return decoding.try_decode(stored, dict[str, frozenset[str]]) or {}
