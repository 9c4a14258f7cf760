"""Audit records: signed summaries of what the hub must not read or keep.

The audit log consists of signed documents, with two exceptions. A remote call's command is
encrypted, and a sealed secret must disappear when it is rotated. For these the operator also signs
a record, which has no arguments and no value. A record is not a document and authorises nothing.
"""

import hashlib

import msgspec
from msgspec.structs import replace

from edge import documents, envelope
from edge.documents import Document, Secret
from edge.errors import WireError
from edge.model import Value
from edge.names import Counter, Name, Seconds, Short, deployment_of, is_name
from edge.sealing import Signer
from edge.util import decoding

RECORD_TYPE = f"{envelope.TYPE_PREFIX}audit-record.v1+json"
DIGEST_BYTES = 32
SECRET_ACTION = "secret"  # noqa: S105 - a name
EXPORT_ACTION = "secret-export"
SECRET_ACTIONS = frozenset({SECRET_ACTION, EXPORT_ACTION})
REBOOT_REFUSED_ACTION = "reboot-refused"
KEY_DESTROYED_ACTION = "key-destroyed"
STATUS_CALLS = frozenset({"describe", "reach", "reboot-status", "volumes"})
"""Calls that need no entry. One command may send them to thousands of devices."""
READ_ONLY_CALLS = STATUS_CALLS | {"journal", "log", "logs"}
"""Calls that diagnose faults, and so must work while the hub cannot store their entry."""


class AuditRecord(Value, frozen=True):
    """An audit log entry, signed by the operator whose action it records.

    The action is a remote call (exec, logs…), or the encryption or export of a secret.
    """

    fleet: Name
    action: Short
    """The name of the call, or one of `SECRET_ACTIONS`."""
    issued_at: Seconds
    target: Short = ""
    """A replica, volume or secret, as ``DEPLOYMENT/NAME``; "" for a whole device."""
    node: Short = ""
    call: Short = ""
    """The ID of the call or export, in hex."""
    version: Counter = 0
    """The secret's version."""
    user: Short = ""
    """For a call through the console service: the person whom its login proxy reported.

    Release 0.4.0 rejects this field, but only support keys set it, and it rejects those anyway.
    """

    @property
    def deployment(self) -> str:
        name = deployment_of(self.target)
        return name if is_name(name) else ""  # a registry login is a secret of no deployment


class _CallTarget(msgspec.Struct, frozen=True):
    """The only fields of a call's body that a record reveals."""

    slot: str = ""
    deployment: str = ""
    volume: str = ""
    has_started: bool = False


def sign_record(record: AuditRecord, signer: Signer) -> bytes:
    return envelope.sign(RECORD_TYPE, msgspec.json.encode(record), [signer])


def parse_record(payload_type: str, body: bytes) -> AuditRecord:
    """Parse a payload whose signature was verified; raise `WireError` if it is no record."""
    if payload_type != RECORD_TYPE:
        raise WireError("cannot read an audit record: the payload has another type")
    return decoding.decode(body, AuditRecord, "cannot read an audit record")


def summarise_call(name: str, body: str) -> tuple[str, str]:
    """Return the action and the target for the record of a remote call."""
    target = decoding.decode(body or "{}", _CallTarget, "cannot read the remote call's request")
    action = "reboot-status" if name == "reboot" and target.has_started else name
    return action, f"{target.deployment}/{target.volume}" if target.volume else target.slot


def call_digest(operator_key: str, action: str, target: str) -> bytes:
    """Return the digest by which a device checks that a command is the one that the hub logged."""
    return hashlib.sha256(msgspec.json.encode((operator_key, action, target))).digest()


def summarise_secret(secret: Secret) -> AuditRecord:
    """Return a secret's record, which is the same for all copies that were sealed together."""
    return AuditRecord(
        fleet=secret.fleet,
        action=SECRET_ACTION,
        issued_at=float(secret.issued_at),
        target=secret.name,
        version=secret.version,
    )


def sign_document(document: Document, signer: Signer) -> bytes:
    """Sign a document. The envelope of a secret also gets the signature of its record.

    Every release ignores a signature that does not match the payload. So the record needs no
    request of its own, and a restored hub recovers it from devices together with the secret.
    """
    data = documents.sign(document, signer)
    if not isinstance(document, Secret):
        return data
    sealed = envelope.decode(data)
    record = envelope.decode(sign_record(summarise_secret(document), signer))
    return envelope.encode(replace(sealed, signatures=sealed.signatures + record.signatures))


def extract_secret_record(
    secret: Secret, sealed: envelope.Envelope, signers: frozenset[str]
) -> bytes:
    """Return the signed audit log entry that `sign_document` added to a secret's envelope.

    The result is b"" unless each of the secret's verified ``signers`` has signed the entry.
    """
    body = msgspec.json.encode(summarise_secret(secret))
    record = envelope.decode(envelope.sign(RECORD_TYPE, body, ()))
    valid: dict[str, envelope.Signature] = {}
    for signature in reversed(sealed.signatures):  # the record's follow those of the secret
        is_needed = signature.keyid in signers and signature.keyid not in valid
        if is_needed and envelope.signers(replace(record, signatures=(signature,))):
            valid[signature.keyid] = signature
    record = replace(record, signatures=tuple(reversed(valid.values())))
    return envelope.encode(record) if valid and valid.keys() == signers else b""
