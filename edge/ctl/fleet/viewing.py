"""Certificates for programs that read the broker and write nothing."""

import secrets
from pathlib import Path

from msgspec import Struct

from edge import documents, envelope, files, names, sealing, tls
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import terminal
from edge.documents import CertificateRequest, Document
from edge.errors import ConfigError, WireError
from edge.sealing import SigningKey
from edge.trust import hubkeys
from edge.trust.devices import VIEWER_PREFIX

READABLE = 0o644
CA = "ca.crt"
EXTERNAL_BROKER = (
    "if you run your own broker, update its rules and revocation list with "
    "`edge-hub broker`"
)


class Viewer(Struct, frozen=True, kw_only=True):
    """A certificate that was written, and where it is good."""

    certificate: Path
    ends_at: float
    broker: str


def check(name: str) -> None:
    """Raise `ConfigError` for what cannot name such a program."""
    if not names.is_name(name):
        raise ConfigError(f"cannot name a dashboard {name!r}: use {names.NAME_RULE}")


def let_in(opened: Fleet, name: str, folder: Path) -> Viewer:
    """Ask the hub for a certificate; write it, its key and the fleet's authority."""
    subject, seed = VIEWER_PREFIX + name, secrets.token_bytes(sealing.SEED_BYTES)
    stream = f"certificate/{subject}"
    opened.fetch(stream)
    _warn_of_lost_request(opened, name, stream)
    request = CertificateRequest(
        fleet=opened.context.fleet,
        subject=subject,
        key=SigningKey(seed).public,
        serial=opened.memory.next_version(stream),
    )
    (result,) = opened.submit(request)
    if not result.certificate:
        raise WireError("cannot get a certificate: the hub accepted, and gave none")
    certificate = folder / f"{name}.crt"
    files.write(certificate, result.certificate.encode(), mode=READABLE)
    files.write(folder / f"{name}.key", tls.ed25519_private_pem(seed))
    write_authority(opened, folder)
    return Viewer(
        certificate=certificate,
        ends_at=tls.validity(result.certificate.encode()).not_after,
        broker=opened.trust.hubs[0].broker,
    )


def hub_copy(opened: Fleet, stream: str) -> Document | None:
    """Return the hub's newest document of a stream, unverified and possibly stale."""
    for data in opened.hub.documents(stream):
        sealed = envelope.decode(data)
        document = documents.parse(sealed.payload_type, sealed.body)
        if document.stream == stream:
            return document
    return None


def _warn_of_lost_request(opened: Fleet, name: str, stream: str) -> None:
    """Warn if a restored hub has no record of a certificate, so cannot revoke it."""
    head = opened.ledger.head(stream)
    if head is None:
        return
    stored = hub_copy(opened, stream)
    if stored is None or stored.counter < head.counter:
        terminal.tell(
            f"warning: the hub lost its record of an earlier certificate for {name}, "
            f"which now works again; to prevent that, run `edgectl mqtt revoke {name}` "
            "and use another name"
        )


def write_authority(opened: Fleet, folder: Path) -> None:
    """Write the certificate by which hub and broker are known."""
    authority = hubkeys.certificate(opened.trust.ca).encode()
    files.write(folder / CA, authority, mode=READABLE)
