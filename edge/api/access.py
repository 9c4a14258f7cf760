"""API types for the certificates and tokens that give other programs read access."""

from typing import Annotated

from msgspec import Struct

from edge.api import doc
from edge.api.nodes import Timestamp


class CertificateRow(Struct, frozen=True, kw_only=True):
    """A read-only MQTT certificate."""

    name: str
    serial: Annotated[str, doc("hexadecimal")]
    operators: Annotated[
        tuple[str, ...], doc("the operators who requested the certificate; empty if not recorded")
    ]
    issued_at: Timestamp
    ends_at: Timestamp
    is_revoked: bool
    is_expired: bool = False


class Certificates(Struct, frozen=True, kw_only=True):
    """Read-only MQTT certificates, sorted by name.

    A name appears more than once if its certificate was renewed.
    """

    certificates: tuple[CertificateRow, ...] = ()
    expired: Annotated[
        tuple[CertificateRow, ...],
        doc("expired without being renewed or revoked; not in `certificates`"),
    ] = ()


class RevokedIntegrations(Struct, frozen=True, kw_only=True):
    """Enabled integrations (such as Prometheus) whose access token has been revoked."""

    names: tuple[str, ...] = ()
