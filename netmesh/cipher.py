"""Encrypts mesh datagrams and signs gossip; includes a fake for simulations.

Each pair of devices shares one key (X25519, libsodium's box). A datagram's header is
its nonce, and is thereby authenticated. Keys come from the site's device list, so a device outside
it can neither send nor read mesh traffic.
"""

import hashlib
from collections.abc import Mapping
from typing import Protocol

from edge import sealing
from edge.sealing import PairKey, Signer
from netmesh.view import SiteMemberList
from netmesh.wire import AUTH_TAG_BYTES, HEADER_BYTES

NONCE_PADDING = b"\0" * 4  # pads the 20 header bytes after the version to 24


class Cipher(Protocol):
    """Encrypts and authenticates datagrams, and signs gossip entries."""

    def set_member_keys(self, roster: SiteMemberList) -> None:
        """Load the public keys of the site's devices, and drop all other keys."""

    def seal(self, device: str, header: bytes, plain: bytes) -> bytes:
        """Return a datagram: the header, plus the content encrypted for ``device``."""

    def open(self, device: str, datagram: bytes) -> bytes | None:
        """Decrypt a datagram from this device; return None if it is not authentic."""

    def sign(self, message: bytes) -> bytes:
        """Return this device's 64-byte signature."""

    def verify_signature(self, device: str, message: bytes, signature: bytes) -> bool:
        """Return whether ``signature`` over ``message`` is valid for a device of the site."""


class PairwiseKeyCipher:
    """The production cipher: a shared X25519 key per pair of devices."""

    def __init__(self, mesh: bytes, signer: Signer) -> None:
        """Take the device's private X25519 mesh key and its signer."""
        self._mesh = mesh
        self._signer = signer
        self._keys: dict[str, tuple[str, PairKey]] = {}
        self._signers: Mapping[str, str] = {}

    def set_member_keys(self, roster: SiteMemberList) -> None:
        """Derive a shared key with each device of the site, reusing unchanged keys."""
        before = self._keys
        self._keys = {}
        self._signers = {member.device: member.sign for member in roster.members.values()}
        for member in roster.members.values():
            known = before.get(member.device)
            if known is not None and known[0] == member.mesh:
                self._keys[member.device] = known
            elif sealing.can_seal(member.mesh):
                pair = PairKey(self._mesh, member.mesh)
                self._keys[member.device] = (member.mesh, pair)

    def seal(self, device: str, header: bytes, plain: bytes) -> bytes:
        """Return the header plus the encrypted content; the header is part of the nonce."""
        return header + self._keys[device][1].seal(_nonce(header), plain)

    def open(self, device: str, datagram: bytes) -> bytes | None:
        """Decrypt a datagram; return None for a forgery or an unknown sender."""
        known = self._keys.get(device)
        if known is None:
            return None
        return known[1].open(_nonce(datagram), datagram[HEADER_BYTES:])

    def sign(self, message: bytes) -> bytes:
        """Return the device's Ed25519 signature."""
        return self._signer.sign(message)

    def verify_signature(self, device: str, message: bytes, signature: bytes) -> bool:
        """Return whether the signature is valid for the device's known public key."""
        public = self._signers.get(device, "")
        return sealing.is_signed(public, message, sealing.to_text(signature))


class FakeCipher:
    """A fast cipher without encryption, for simulating whole fleets in one process.

    Sizes match the real ones. A signature is a hash keyed by the device id, so forged
    gossip is still rejected.
    """

    def __init__(self, device: str) -> None:
        """Create a fake cipher that signs as ``device``."""
        self._device = device
        self._members: frozenset[str] = frozenset()

    def set_member_keys(self, roster: SiteMemberList) -> None:
        """Store the list of the site's devices, whose datagrams are accepted."""
        self._members = frozenset(roster.members)

    def seal(self, device: str, header: bytes, plain: bytes) -> bytes:  # noqa: ARG002
        """Return header and content, padded to their encrypted length."""
        return header + b"\0" * AUTH_TAG_BYTES + plain

    def open(self, device: str, datagram: bytes) -> bytes | None:
        """Return a datagram's content, or None if its sender is not a device of the site."""
        if device not in self._members:
            return None
        return datagram[HEADER_BYTES + AUTH_TAG_BYTES :]

    def sign(self, message: bytes) -> bytes:
        """Return a fake signature: a hash of the device id and the message."""
        return _fake_signature(self._device, message)

    def verify_signature(self, device: str, message: bytes, signature: bytes) -> bool:
        """Return whether the fake signature is that device's."""
        return signature == _fake_signature(device, message)


def _nonce(header: bytes) -> bytes:
    return header[1:HEADER_BYTES] + NONCE_PADDING


def _fake_signature(device: str, message: bytes) -> bytes:
    return hashlib.blake2b(message, key=device.encode()[:64]).digest()
