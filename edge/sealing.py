"""Signing and encryption: the only module that uses libsodium on a device.

Keys are transmitted as unpadded base64url. Signatures are Ed25519. To seal is to
encrypt to a public key with libsodium's X25519 sealed boxes. Their sender is anonymous:
the signed document inside identifies the author, never the box.
"""

import binascii
import hashlib
import re
from typing import Protocol

import nacl.bindings as sodium
from nacl.exceptions import CryptoError

from edge.errors import TrustError
from edge.names import KEY_SPELLING

SEED_BYTES = 32
KEY_TEXT = re.compile(KEY_SPELLING)
_FROM_URL_SAFE = bytes.maketrans(b"-_", b"+/")
_TO_URL_SAFE = bytes.maketrans(b"+/", b"-_")
_FIELD_PRIME = 2**255 - 19
_LOW_ORDER_POINTS = (
    0,
    1,
    325606250916557431795983626356110631294008115727848805560023387167927233504,
    39382357235489614581723060781553021112529911719440698176882885853963445705823,
    _FIELD_PRIME - 1,
)
"""All of them, on Curve25519 and its twist. Source: https://cr.yp.to/ecdh.html#validate."""


def to_text(data: bytes) -> str:
    """Return bytes as unpadded base64url."""
    return _base64url(data).decode()


def from_text(text: str) -> bytes:
    """Decode unpadded base64url; raise ValueError unless it is canonical."""
    given = text.encode("ascii")
    padding = b"=" * (-len(given) % 4)
    data = binascii.a2b_base64(given.translate(_FROM_URL_SAFE) + padding)
    # The decoder skips invalid characters, so re-encode and compare.
    if _base64url(data) != given:
        raise binascii.Error("not canonical base64url")
    return data


def _base64url(data: bytes) -> bytes:
    plain = binascii.b2a_base64(data, newline=False)
    return plain.rstrip(b"=").translate(_TO_URL_SAFE)


class Signer(Protocol):
    """An interface for making Ed25519 signatures, with a local key or through an agent."""

    @property
    def public(self) -> str:
        """Return the public key."""

    def sign(self, message: bytes) -> bytes:
        """Return the detached signature, 64 bytes."""


class Opener(Protocol):
    """Decrypts libsodium sealed boxes (data encrypted to an X25519 public key)."""

    def open(self, box: bytes) -> bytes:
        """Decrypt data encrypted for this key; raise `TrustError` if it is for another key."""


class SigningKey:
    """An Ed25519 private key, made from its 32-byte seed."""

    def __init__(self, seed: bytes) -> None:
        """Derive the key pair from the seed once, so that signing is fast."""
        public, self._secret = sodium.crypto_sign_seed_keypair(seed)
        self.seed = seed
        self.public = to_text(public)

    def __repr__(self) -> str:
        """Return a representation that omits the private key."""
        return f"SigningKey({self.public})"

    def sign(self, message: bytes) -> bytes:
        """Return the detached signature, 64 bytes."""
        return sodium.crypto_sign(message, self._secret)[: sodium.crypto_sign_BYTES]

    def open(self, box: bytes) -> bytes:
        """Decrypt data encrypted for this signing key; raise `TrustError` on failure."""
        private = sodium.crypto_sign_ed25519_sk_to_curve25519(self._secret)
        return _open_sealed_box(box, sodium.crypto_scalarmult_base(private), private)

    def pair_key(self, public: str) -> PairKey:
        """Return the key that this one shares with an X25519 key; raise `TrustError`."""
        return PairKey(sodium.crypto_sign_ed25519_sk_to_curve25519(self._secret), public)


class OpeningKey:
    """An X25519 private key that decrypts sealed boxes, made from a 32-byte seed."""

    def __init__(self, seed: bytes) -> None:
        """Derive the key pair from the 32-byte seed."""
        public, self._secret = sodium.crypto_box_seed_keypair(seed)
        self._public = public
        self.seed = seed
        self.public = to_text(public)

    def __repr__(self) -> str:
        """Return a representation that omits the private key."""
        return f"OpeningKey({self.public})"

    def open(self, box: bytes) -> bytes:
        """Decrypt data encrypted for this key; raise `TrustError` if it is for another key."""
        return _open_sealed_box(box, self._public, self._secret)

    def pair_key(self, public: str) -> PairKey:
        """Return the key that this one shares with an X25519 key; raise `TrustError`."""
        return PairKey(self._secret, public)


class PairKey:
    """The shared key of two X25519 key pairs, for encryption in both directions."""

    def __init__(self, private: bytes, public: str) -> None:
        """Derive the shared key; raise `TrustError` for an invalid or weak key."""
        try:
            self._key = sodium.crypto_box_beforenm(from_text(public), private)
        except (CryptoError, ValueError, TypeError) as error:
            problem = f"cannot exchange keys with {public[:64]!r}: invalid or weak key"
            raise TrustError("malformed", problem) from error

    def seal(self, nonce: bytes, content: bytes) -> bytes:
        """Encrypt a message, which adds 16 bytes. The 24-byte nonce must never be reused."""
        return sodium.crypto_box_easy_afternm(content, nonce, self._key)

    def derive(self, context: bytes) -> bytes:
        """Return a 32-byte key that only the two parties can compute, one for each context."""
        return hashlib.blake2b(context, key=self._key, digest_size=32).digest()

    def open(self, nonce: bytes, box: bytes) -> bytes | None:
        """Decrypt a message from the peer; return None if it is not authentic."""
        try:
            return sodium.crypto_box_open_easy_afternm(box, nonce, self._key)
        except CryptoError, ValueError, TypeError:
            return None


class SecretKey:
    """A symmetric key of 32 bytes (libsodium's secretbox)."""

    def __init__(self, key: bytes) -> None:
        self._key = key

    def seal(self, nonce: bytes, content: bytes) -> bytes:
        """Encrypt a message, which adds 16 bytes. The 24-byte nonce must never be reused."""
        return sodium.crypto_secretbox(content, nonce, self._key)

    def open(self, nonce: bytes, box: bytes) -> bytes | None:
        """Decrypt a message; return None if it is not authentic."""
        try:
            return sodium.crypto_secretbox_open(box, nonce, self._key)
        except CryptoError, ValueError, TypeError:
            return None


def exchange_public(private: bytes) -> str:
    """Return the X25519 public key of 32 private bytes (RFC 7748 clamps them).

    Raises ValueError for any other length: libsodium would read past the end.
    """
    if len(private) != SEED_BYTES:
        raise ValueError(f"cannot use {len(private)} bytes as a private key: expected 32")
    return to_text(sodium.crypto_scalarmult_base(private))


def exchange_of(public: str) -> str:
    """Convert an Ed25519 public key to its X25519 key (RFC 7748, 4.1).

    Raises `TrustError` for an invalid key.
    """
    try:
        return to_text(sodium.crypto_sign_ed25519_pk_to_curve25519(from_text(public)))
    except (CryptoError, TypeError, ValueError, RuntimeError) as error:
        problem = f"cannot seal (encrypt) to {public[:64]!r}: it encodes no signing key (Ed25519)"
        raise TrustError("malformed", problem) from error


def is_key(text: str) -> bool:
    """Return whether ``text`` is a 32-byte public key in canonical base64url."""
    return KEY_TEXT.fullmatch(text) is not None


def can_seal(public: str) -> bool:
    """Return whether an X25519 public key is safe to encrypt to.

    A few low-order points give everyone the same shared secret: RFC 7748, 6.1.
    """
    if not is_key(public):
        return False
    point = int.from_bytes(from_text(public), "little") % 2**255  # X25519 ignores the top bit
    return point % _FIELD_PRIME not in _LOW_ORDER_POINTS


def is_signed(public: str, message: bytes, signature: str) -> bool:
    """Return whether ``signature`` (base64url) over ``message`` is valid."""
    try:
        signed = from_text(signature) + message
        if not is_key(public) or len(signed) != len(message) + sodium.crypto_sign_BYTES:
            return False
        sodium.crypto_sign_open(signed, from_text(public))
    except CryptoError, ValueError, TypeError:
        return False
    return True


def lock(key: bytes, content: bytes) -> bytes:
    """Encrypt ``content`` with a 32-byte symmetric key; the nonce is prepended."""
    nonce = sodium.randombytes(sodium.crypto_secretbox_NONCEBYTES)
    return nonce + sodium.crypto_secretbox(content, nonce, key)


def unlock(key: bytes, box: bytes) -> bytes:
    """Decrypt the output of `lock`; raise `TrustError` for a wrong key."""
    length = sodium.crypto_secretbox_NONCEBYTES
    try:
        return sodium.crypto_secretbox_open(box[length:], box[:length], key)
    except (CryptoError, TypeError, ValueError) as error:
        raise TrustError("malformed", "cannot decrypt: wrong key or damaged data") from error


def new_key() -> bytes:
    """Return a random 32-byte key for symmetric encryption with `lock`."""
    return sodium.randombytes(sodium.crypto_secretbox_KEYBYTES)


def seal(public: str, content: bytes) -> bytes:
    """Encrypt ``content`` to an X25519 public key; raise `TrustError` if the key is invalid."""
    try:
        return sodium.crypto_box_seal(content, from_text(public))
    except (CryptoError, ValueError, TypeError) as error:
        problem = f"cannot seal (encrypt) to public key {public[:64]!r}: it is invalid or weak"
        raise TrustError("malformed", problem) from error


def _open_sealed_box(box: bytes, public: bytes, private: bytes) -> bytes:
    try:
        return sodium.crypto_box_seal_open(box, public, private)
    except (CryptoError, TypeError, ValueError) as error:
        problem = "cannot open encrypted data: it was not encrypted for this key"
        raise TrustError("not-sealed-to-us", problem) from error
