"""The device's identity: five private keys, one per purpose, that never leave it.

They are generated once from kernel randomness and written to disk before first use, so
that an interrupted enrolment resumes with the same identity.

An encrypted device keeps the ``seal`` and ``wireguard`` seeds in its encrypted folder. With them, a
thief could open the device's secrets, and use its tunnels.
"""

from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec import Struct

from edge import sealing
from edge.documents import DeviceKeys
from edge.errors import Damaged, StoreError, TrustError
from edge.names import DeviceId
from edge.trust.device_rules import device_id
from edge.util import decoding
from node.device import checksum
from node.encryption import folders

MAX_KEYS_FILE_BYTES = 4096  # bytes; the file is about 400
type RandomBytes = Callable[[int], bytes]


class _Seeds(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    sign: str
    seal: str
    mesh: str
    wireguard: str
    tls: str


class _PlainSeeds(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What an encrypted device needs while it is locked."""

    sign: str
    mesh: str
    tls: str
    public: DeviceKeys


class _EncryptedSeeds(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    seal: str
    wireguard: str


class _LockedKey(sealing.OpeningKey):
    """The ``seal`` key of a locked device, of which only the public half is known."""

    def __init__(self, public: str) -> None:
        self.public = public

    def open(self, box: bytes) -> bytes:  # noqa: ARG002
        raise TrustError("locked", "cannot decrypt anything: this device is locked")

    def pair_key(self, public: str) -> sealing.PairKey:  # noqa: ARG002
        raise TrustError("locked", "cannot exchange keys: this device is locked")


class Identity(Struct, frozen=True, kw_only=True):
    """The device's private keys, and their public halves.

    ``sign`` signs reports, ``seal`` decrypts secrets, ``mesh`` (X25519) encrypts datagrams to
    neighbours, and ``wireguard`` is for tunnels. ``tls`` is the 32-byte seed of the Ed25519 TLS
    key. On a locked device, ``seal`` opens nothing and ``wireguard`` is empty.
    """

    sign: sealing.SigningKey
    seal: sealing.OpeningKey
    public: DeviceKeys
    tls: bytes
    mesh: bytes
    wireguard: bytes = b""

    @property
    def device(self) -> DeviceId:
        """Return the device ID, which is derived from the public signing key."""
        return device_id(self.public.sign)


def load(path: Path, *, is_locked: bool = False) -> Identity | None:
    """Load the device's identity; return None if it has none yet.

    Raises `Damaged` if the file is corrupt: new keys would make it a different device,
    which only an operator may decide. Raises `StoreError` for a read error, which may
    be temporary.
    """
    try:
        content = checksum.read_and_verify(path, at_most=MAX_KEYS_FILE_BYTES)
        if content is None:
            return None
        if not folders.is_encrypted(path.parent):
            return _identity(msgspec.json.decode(content, type=_Seeds))
        plain = msgspec.json.decode(content, type=_PlainSeeds)
        return _locked_identity(plain) if is_locked else _unlocked_identity(plain, path)
    except (StoreError, ValueError, *decoding.DECODE_ERRORS) as error:
        if isinstance(error.__cause__, OSError):
            raise
        problem = f"cannot use the device's keys in {path}: the file is damaged"
        advice = "restore it, or move the state folder aside and enrol again"
        raise Damaged(f"{problem}; {advice}") from error


def create(path: Path, random: RandomBytes) -> Identity:
    """Generate a new identity, write it to disk and return it."""
    names = _Seeds.__struct_fields__
    seeds = _Seeds(**{name: sealing.to_text(random(sealing.SEED_BYTES)) for name in names})
    identity = _identity(seeds)
    if not folders.is_encrypted(path.parent):
        checksum.write(path, msgspec.json.encode(seeds))
        return identity
    encrypted = _EncryptedSeeds(seal=seeds.seal, wireguard=seeds.wireguard)
    checksum.write(_encrypted_path(path), msgspec.json.encode(encrypted))
    plain = _PlainSeeds(sign=seeds.sign, mesh=seeds.mesh, tls=seeds.tls, public=identity.public)
    checksum.write(path, msgspec.json.encode(plain))
    return identity


def _encrypted_path(path: Path) -> Path:
    return path.parent / folders.ENCRYPTED_FOLDER / path.name


def _locked_identity(plain: _PlainSeeds) -> Identity:
    return Identity(
        sign=sealing.SigningKey(sealing.from_text(plain.sign)),
        seal=_LockedKey(plain.public.seal),
        public=plain.public,
        tls=sealing.from_text(plain.tls),
        mesh=sealing.from_text(plain.mesh),
    )


def _unlocked_identity(plain: _PlainSeeds, path: Path) -> Identity:
    content = checksum.read_and_verify(_encrypted_path(path), at_most=MAX_KEYS_FILE_BYTES)
    rest = msgspec.json.decode(content or b"", type=_EncryptedSeeds)
    return _identity(
        _Seeds(
            sign=plain.sign,
            seal=rest.seal,
            mesh=plain.mesh,
            wireguard=rest.wireguard,
            tls=plain.tls,
        )
    )


def _identity(seeds: _Seeds) -> Identity:
    sign = sealing.SigningKey(sealing.from_text(seeds.sign))
    seal = sealing.OpeningKey(sealing.from_text(seeds.seal))
    tls, mesh, wireguard = map(sealing.from_text, (seeds.tls, seeds.mesh, seeds.wireguard))
    public = DeviceKeys(
        sign=sign.public,
        seal=seal.public,
        mesh=sealing.exchange_public(mesh),
        wireguard=sealing.exchange_public(wireguard),
        tls=sealing.SigningKey(tls).public,
    )
    return Identity(sign=sign, seal=seal, public=public, tls=tls, mesh=mesh, wireguard=wireguard)
