"""Which read-only MQTT certificates (``view.<name>``) are valid.

A certificate ends when it expires, when it is revoked, and when the operator who
requested it is removed or gets a scope. Signers and revocations are recorded by the
certificate's public key, so replaying a signed request cannot undo a revocation.

Earlier releases recorded no signers, and the hub stores only the newest request of
each name. A certificate they issued and then replaced may therefore be any unscoped
operator's: it is valid only while all of those are still unscoped operators.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec
from msgspec import Struct, field

from edge.api.access import CertificateRow
from edge.documents import CertificateRequest, Trust
from edge.trust import Accepted, Ledger, authority
from edge.trust.device_rules import VIEWER_PREFIX
from hub.keys import readers
from hub.keys.enrolment import IssuedCertificate

SIGNERS, REVOKED = "viewer-signers", "revoked-viewers"
"""Keys in the database's meta table."""

IssuedBySubject = Mapping[str, Sequence[IssuedCertificate]]


class Viewers(Struct, kw_only=True):
    """The signers and revocations of read-only MQTT (viewer) certificates."""

    signers: dict[str, frozenset[str]] = field(default_factory=dict)
    """Public key of a certificate → the operator keys on its request."""
    revoked: frozenset[str] = frozenset()
    """Public keys of revoked certificates."""
    ever_unscoped: set[str] = field(default_factory=set)
    """Operator keys that were allowed to request a certificate at some time."""

    def load(self, meta: Mapping[str, str]) -> None:
        """Read the stored signers and revocations."""
        self.signers.update(_decode_signers(meta.get(SIGNERS, "")))
        self.revoked = frozenset(meta.get(REVOKED, "").split())

    def record(self, accepted: Accepted) -> None:
        """Note the signers of a request, or the operators of a trust document."""
        match accepted.document:
            case CertificateRequest(subject=subject, key=key) if is_viewer(subject):
                self.signers[key] = accepted.signers
            case Trust(operators=operators):
                unscoped = (o for o in operators if authority.is_fleet_wide(o.scope))
                self.ever_unscoped.update(o.key for o in unscoped)
            case _:
                pass

    def encode_signers(self, issued: IssuedBySubject) -> dict[str, str]:
        """Return the meta entry with the signers of the certificates on record."""
        keys = {each.key for each in certificates(issued)} & self.signers.keys()
        signers = {key: sorted(self.signers[key]) for key in sorted(keys)}
        return {SIGNERS: msgspec.json.encode(signers).decode()}

    def is_revoked(self, certificate: IssuedCertificate, ledger: Ledger) -> bool:
        """Return whether a certificate was revoked, directly or with its operator."""
        if certificate.key in self.revoked:
            return True
        signers = self.signers.get(certificate.key)
        if signers is None:
            return not self.ever_unscoped <= readers.unscoped_keys(ledger)
        return not readers.is_approved(ledger, signers)

    def rows(
        self, issued: IssuedBySubject, ledger: Ledger, now: float
    ) -> tuple[CertificateRow, ...]:
        """Return the unexpired certificates for the API."""
        return tuple(
            CertificateRow(
                name=each.subject.removeprefix(VIEWER_PREFIX),
                serial=f"{each.serial:x}",
                operators=self._operators(each, ledger),
                issued_at=each.issued_at,
                ends_at=each.not_after,
                is_revoked=self.is_revoked(each, ledger),
            )
            for each in certificates(issued)
            if each.not_after > now
        )

    def _operators(self, certificate: IssuedCertificate, ledger: Ledger) -> tuple[str, ...]:
        keys = ledger.operators.keys() & self.signers.get(certificate.key, frozenset())
        return tuple(sorted(readers.operator_name(ledger, key) for key in keys))


def is_viewer(subject: str) -> bool:
    """Return whether a certificate's subject names a viewer and not a device."""
    return subject.startswith(VIEWER_PREFIX)


def certificates(issued: IssuedBySubject) -> list[IssuedCertificate]:
    """Return the viewer certificates, sorted by subject."""
    subjects = sorted(filter(is_viewer, issued))
    return [each for subject in subjects for each in issued[subject]]


def add_revoked(stored: str, revoked: Iterable[IssuedCertificate]) -> str:
    """Return the `REVOKED` entry with the keys of these certificates added."""
    return " ".join(sorted({*stored.split(), *(each.key for each in revoked)}))


def _decode_signers(stored: str) -> dict[str, frozenset[str]]:
    """Treat a damaged entry like none: the rule for unknown signers is stricter."""
    try:
        return msgspec.json.decode(stored, type=dict[str, frozenset[str]])
    except (msgspec.MsgspecError, RecursionError):
        return {}
