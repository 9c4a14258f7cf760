"""The handshake of a remote call: an authenticated ephemeral key exchange.

1. The operator sends a greeting with an ephemeral key.
2. The device sends an introduction: its own ephemeral key, and a signature over both.
3. The operator's signed `Command` names both keys, and is encrypted like all later
   data.

This authenticates both sides and gives forward secrecy. The device's ephemeral key is
also the command's nonce: it is valid for one command, and only for minutes.

A thief can read the signing key of an encrypted device. While such a device is unlocked, it
therefore appends a proof of its ``seal`` key to the introduction.
"""

lazy import hmac

from edge import envelope, sealing
from edge.errors import TrustError
from edge.remote.frames import CALL_ID_BYTES
from edge.sealing import OpeningKey, PairKey, Signer

KEY_BYTES = 32
SIGNATURE_BYTES = 64
DEVICE_HELLO_BYTES = KEY_BYTES + SIGNATURE_BYTES
"""The length of an introduction without the proof of a ``seal`` key."""
DEVICE_HELLO_PAYLOAD_TYPE = f"{envelope.TYPE_PREFIX}introduction.v1"
"""The payload type that a device signs in a remote call's handshake.

No document has this type, so a document's signature cannot be reused for a handshake.
"""


class EphemeralKey:
    """An X25519 key that is generated for one remote call (exec, logs…)."""

    def __init__(self, private: bytes) -> None:
        """Create the key from ``private``, 32 random bytes that are used for nothing else."""
        self._private = private
        self.public = sealing.exchange_public(private)

    def __repr__(self) -> str:
        """Omit the private key."""
        return f"EphemeralKey({self.public})"

    def shared_key(self, public: str) -> PairKey:
        """Derive the key shared with the owner of ``public``."""
        return PairKey(self._private, public)


def encode_operator_hello(own_key: EphemeralKey) -> bytes:
    """Return the operator's first handshake message."""
    return sealing.from_text(own_key.public)


def decode_operator_hello(content: bytes) -> str:
    """Return the operator's ephemeral key; raise `TrustError` if it is invalid."""
    public = sealing.to_text(content)
    if len(content) != KEY_BYTES or not sealing.can_seal(public):
        raise TrustError("malformed", "remote call rejected: its handshake has no valid key")
    return public


def encode_device_hello(call: bytes, peer_key: str, own_key: EphemeralKey, signer: Signer) -> bytes:
    """Return the device's handshake reply: its ephemeral key, signed for this remote call."""
    signature = signer.sign(_transcript(call, peer_key, own_key.public))
    return sealing.from_text(own_key.public) + signature


def verify_device_hello(call: bytes, own_key: EphemeralKey, content: bytes, device: str) -> str:
    """Return the device's ephemeral key; raise `TrustError` if it is forged."""
    peer_key = sealing.to_text(content[:KEY_BYTES])
    signature = sealing.to_text(content[KEY_BYTES:])
    is_complete = len(content) == DEVICE_HELLO_BYTES
    signed = _transcript(call, own_key.public, peer_key)
    if not is_complete or not sealing.is_signed(device, signed, signature):
        raise TrustError(
            "wrong-device", "cannot call the device: the response is not signed by its key"
        )
    return peer_key


def encode_seal_proof(call: bytes, peer_key: str, own_key: EphemeralKey, seal: OpeningKey) -> bytes:
    """Return what an unlocked encrypted device appends to its handshake reply."""
    return seal.pair_key(peer_key).derive(_transcript(call, peer_key, own_key.public))


def is_seal_proof(
    call: bytes, own_key: EphemeralKey, peer_key: str, proof: bytes, seal: str
) -> bool:
    """Return whether the holder of the key ``seal`` has chosen ``peer_key`` for this call."""
    expected = own_key.shared_key(seal).derive(_transcript(call, own_key.public, peer_key))
    return hmac.compare_digest(expected, proof)


def _transcript(call: bytes, operator: str, device: str) -> bytes:
    assert len(call) == CALL_ID_BYTES  # noqa: S101 - `frames.decode` ensures it
    keys = sealing.from_text(operator) + sealing.from_text(device)
    return envelope.pre_authentication(DEVICE_HELLO_PAYLOAD_TYPE, call + keys)
