"""Builds the WireGuard handshake that a lab device would send if its clock were ahead.

A test cannot set the clock of WireGuard itself. See section 5.4.2 of the WireGuard paper.
"""

import hashlib
import hmac
import os

from nacl import bindings

CONSTRUCTION = b"Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s"
IDENTIFIER = b"WireGuard v1 zx2c4 Jason@zx2c4.com"
TAI64_EPOCH = 2**62 + 10


def initiation(private_key: bytes, peer_key: bytes, unix_time: float) -> bytes:
    """Return a handshake initiation with this timestamp."""
    secret = os.urandom(32)
    ephemeral = bindings.crypto_scalarmult_base(secret)
    chain = _hash(CONSTRUCTION)
    digest = _hash(_hash(_hash(chain + IDENTIFIER) + peer_key) + ephemeral)
    chain, _ = _derive(chain, ephemeral)
    message = b"\1\0\0\0" + os.urandom(4) + ephemeral
    timestamp = (TAI64_EPOCH + int(unix_time)).to_bytes(8) + bytes(4)
    public_key = bindings.crypto_scalarmult_base(private_key)
    for own, text in ((secret, public_key), (private_key, timestamp)):
        chain, key = _derive(chain, bindings.crypto_scalarmult(own, peer_key))
        sealed = bindings.crypto_aead_chacha20poly1305_ietf_encrypt(text, digest, bytes(12), key)
        digest, message = _hash(digest + sealed), message + sealed
    mac = hashlib.blake2s(message, digest_size=16, key=_hash(b"mac1----" + peer_key))
    return message + mac.digest() + bytes(16)


def _hash(content: bytes) -> bytes:
    return hashlib.blake2s(content).digest()


def _derive(chain: bytes, material: bytes) -> tuple[bytes, bytes]:
    secret = hmac.digest(chain, material, hashlib.blake2s)
    first = hmac.digest(secret, b"\1", hashlib.blake2s)
    return first, hmac.digest(secret, first + b"\2", hashlib.blake2s)
