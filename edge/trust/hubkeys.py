"""An encrypted backup of the hub's keys, inside the fleet's signed list of keys.

Devices trust one hub key and one CA, and both are files on one machine. So the fleet's list of
authorised keys (the trust document) includes them, encrypted to the fleet's root key. Every device,
the broker and the operator's machine hold a copy, which only the root key can decrypt.

They are stored as PEM after the CA certificate in `Trust.ca`. TLS libraries skip blocks that are
not certificates, so every release can read the document. A new field would lock out older releases,
none of which can work without this document.
"""

import base64
import binascii
from dataclasses import dataclass, field

from edge import sealing
from edge.documents import KeySet
from edge.errors import TrustError
from edge.sealing import SEED_BYTES, Opener, SigningKey

PEM_BEGIN = "-----BEGIN SEALED HUB KEYS-----\n"
PEM_END = "-----END SEALED HUB KEYS-----\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class HubKeys:
    """The private keys that make up a hub's identity."""

    sign: bytes = field(repr=False)
    """The seed of the hub's private signing key."""
    ca: bytes = field(repr=False)
    """The private key of the hub's CA, as a scalar on curve P-256."""

    @property
    def public(self) -> str:
        """Return the hub's public signing key."""
        return SigningKey(self.sign).public

    @property
    def text(self) -> str:
        """Return both private keys as one base64url string."""
        return sealing.to_text(self.sign + self.ca)


def parse_hub_keys(text: str) -> HubKeys:
    """Parse `HubKeys.text`; raise `TrustError` for anything else."""
    try:
        return _split(sealing.from_text(text))
    except ValueError as error:
        raise _unusable() from error


def encrypt_hub_key_backup(keys: HubKeys, root: KeySet) -> str:
    """Encrypt the hub's private keys to each of the fleet's root keys; return PEM."""
    boxes = (sealing.seal(sealing.exchange_of(each), keys.sign + keys.ca) for each in root.keys)
    return "".join(f"{PEM_BEGIN}{base64.encodebytes(each).decode()}{PEM_END}" for each in boxes)


def decrypt_hub_key_backup(text: str, root: Opener) -> HubKeys | None:
    """Decrypt the hub key backup in PEM text (`Trust.ca`); return None if there is none.

    Raises `TrustError` if this root key cannot decrypt them.
    """
    boxes = [box.partition(PEM_END)[0] for box in text.split(PEM_BEGIN)[1:]]
    problem = None
    for box in boxes:
        try:
            return _split(root.open(base64.b64decode(box)))
        except (binascii.Error, TrustError) as error:
            problem = error
    if problem is not None:
        raise _unusable() from problem
    return None


def ca_certificate(text: str) -> str:
    """Return the CA certificate from PEM text that may also hold the hub key backup."""
    return text.partition(PEM_BEGIN)[0]


def has_hub_key_backup(text: str) -> bool:
    """Return whether PEM text (`Trust.ca`) contains the encrypted backup of the hub's keys."""
    return PEM_BEGIN in text


def _split(content: bytes) -> HubKeys:
    if len(content) != 2 * SEED_BYTES:
        raise _unusable()
    return HubKeys(sign=content[:SEED_BYTES], ca=content[SEED_BYTES:])


def _unusable() -> TrustError:
    problem = "cannot use the hub's keys: the backup is damaged or sealed to another root key"
    return TrustError("not-sealed-to-us", problem)
