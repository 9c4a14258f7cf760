"""Root and operator key files: creating, encrypting and unlocking them.

A key file is JSON with mode 0600. Its private part is encrypted with a passphrase
(argon2id, XSalsa20-Poly1305), or unencrypted on request. The KDF cost is stored in the
file, so it can be raised later without making old files unreadable.

The root key signs only the fleet's list of trusted keys, and is never given to the key agent. An
operator key has two parts: one signs, and the other decrypts what was encrypted for the operator.
"""

import os
import secrets
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Annotated, Literal
lazy import getpass

import msgspec
import nacl.bindings as sodium
from msgspec import Meta
from nacl.exceptions import CryptoError

from edge import sealing
from edge.errors import ConfigError, KeyMissing, StoreError, TrustError
from edge.model import Value
from edge.names import KeyText, Short
from edge.tools.ctl.home.protected_variables import PASSPHRASE_VARIABLE
from edge.util import decoding, files
from edge.util.text_utils import decode_text
from edge.util.units import GIB, MIB

MAX_KEY_FILE_BYTES = 20 * MIB  # a recovery file includes the lists of trusted keys
RECOVERY_HEADING = b"Tutti recovery file, format "
RECOVERY_FORMAT = 1
BYTE_ORDER_MARK = "\ufeff"
# libsodium's "moderate": 256 MiB and 0.6 s a guess here.
KDF_OPERATIONS = 3
KDF_MEMORY = 256 * MIB
KDF_MEMORY_MAX = 4 * GIB  # a tampered file must not exhaust memory
KDF_OPERATIONS_MAX = 64
MIN_PASSPHRASE_LENGTH = 8  # characters; fewer are guessed in hours, argon2id or not
MAX_PASSPHRASE_LENGTH = 1024
NO_PASSPHRASE_HINT = ", or create an unencrypted key with --no-passphrase"  # noqa: S105
_REUSED_PASSPHRASE: ContextVar[str | None] = ContextVar("reused_passphrase", default=None)

KeyKind = Literal["root", "operator", "recovery"]
MISSING_KEY_HINTS: dict[KeyKind, str] = {
    "root": "pass a copy of the key, or the recovery file, with --root-key",
    "operator": "create a key here with `edgectl key make`",
}
"""The advice for a missing root key or operator key file."""


class KeyFile(Value, frozen=True):
    """The content of a key file. ``salt`` is empty if the private key is not encrypted."""

    kind: KeyKind
    name: Short
    public: KeyText
    body: Short
    """The private key seeds in base64url, encrypted if the key has a passphrase."""
    seal: Annotated[str, Meta(pattern=r"\A([A-Za-z0-9_-]{43})?\Z")] = ""
    """An operator's public encryption key; empty for a root key."""
    salt: Short = ""
    operations: Annotated[int, Meta(ge=0, le=KDF_OPERATIONS_MAX)] = 0
    memory: Annotated[int, Meta(ge=0, le=KDF_MEMORY_MAX)] = 0

    @property
    def is_locked(self) -> bool:
        """Return whether a passphrase is needed."""
        return bool(self.salt)


class OperatorKey(msgspec.Struct, frozen=True, kw_only=True):
    """An operator's unlocked key, held in this process or in the agent."""

    name: str
    public: str
    seal: str
    signer: sealing.Signer
    opener: sealing.Opener


class _NoOpener:
    def open(self, box: bytes) -> bytes:  # noqa: ARG002 - as in `sealing.Opener`
        raise TrustError("not-sealed-to-us", "cannot decrypt: a deploy key has no sealing key")


def generate(kind: KeyKind, name: str, passphrase: str | None, memory: int = KDF_MEMORY) -> KeyFile:
    """Generate a root or operator key, encrypted with ``passphrase`` unless that is None.

    ``memory`` is the argon2id memory cost in bytes.
    """
    count = 1 if kind == "root" else 2
    body = secrets.token_bytes(count * sealing.SEED_BYTES)
    public = sealing.SigningKey(body[: sealing.SEED_BYTES]).public
    seal = _opening_key(body).public if kind == "operator" else ""
    plain = KeyFile(kind=kind, name=name, public=public, seal=seal, body=sealing.to_text(body))
    return plain if passphrase is None else encrypt(plain, body, passphrase, memory)


def write(path: Path, key: KeyFile) -> None:
    """Write a key file that only its owner can read."""
    files.write(path, msgspec.json.format(msgspec.json.encode(key), indent=2))


def read(path: Path, kind: KeyKind = "operator") -> KeyFile:
    """Read a key file; raise if it is missing, damaged or readable by other users.

    ``kind`` only selects the wording of the error for a missing file.
    """
    content = read_as_utf8(path)
    if content is None:
        advice = f"run this on the machine that holds the {kind} key, or {MISSING_KEY_HINTS[kind]}"
        raise KeyMissing(f"cannot sign: there is no key at {path}; {advice}")
    if content.startswith(RECOVERY_HEADING):  # always encrypted, and FAT has no permissions
        return split_recovery_file(path, content)[0]
    _check_private(path)
    try:
        return msgspec.json.decode(content, type=KeyFile)
    except decoding.DECODE_ERRORS as error:
        raise StoreError(
            f"cannot read the key {path}: {error}; restore it from a backup"
        ) from error


def read_as_utf8(path: Path) -> bytes | None:
    """Return a key file's content as UTF-8 without padding, however an editor saved it."""
    content = files.read(path, at_most=MAX_KEY_FILE_BYTES)
    if content is None:
        return None
    with suppress(ValueError):  # the caller reports a damaged file
        content = decode_text(content).encode()
    return content.strip()


def split_recovery_file(path: Path, content: bytes) -> tuple[KeyFile, bytes]:
    """Split a recovery file into its encrypted key and the bytes of its public fleet record.

    The record says how to find and verify the fleet (`edge.tools.ctl.home.recovery_file`). Line
    breaks after the heading are ignored, because editors and email wrap long lines.
    """
    heading, *lines = content.splitlines()
    encoded_key, brace, record = b"".join(e for e in lines if e.strip()).partition(b"}")
    try:
        version = int(heading.removeprefix(RECOVERY_HEADING))
        if version > RECOVERY_FORMAT:
            raise StoreError(f"cannot read {path}: format {version} is too new; upgrade edgectl")
        key = msgspec.json.decode(encoded_key + brace, type=KeyFile)
    except (ValueError, *decoding.DECODE_ERRORS) as error:
        raise damaged_recovery_file(path) from error
    if key.kind != "recovery" or not key.is_locked or not record:
        raise damaged_recovery_file(path)
    return key, record.lstrip()


def damaged_recovery_file(path: Path) -> StoreError:
    advice = "use another copy, or run `edgectl fleet recovery-file NEW` where a root key is"
    return StoreError(f"cannot use {path}: the recovery file is damaged; {advice}")


def decrypt_private_key_seeds(key: KeyFile, passphrase: str | None) -> bytes:
    """Return a key's private seeds; raise `ConfigError` for a wrong passphrase."""
    try:
        body = sealing.from_text(key.body)
        if key.is_locked:
            body = _decrypt(key, body, passphrase or "")
    except (CryptoError, ValueError, TypeError) as error:
        what = f"the {key.kind} key of {key.name!r}"
        problem = f"cannot unlock {what}: wrong passphrase, or the file is damaged"
        raise ConfigError(problem) from error
    if sealing.SigningKey(body[: sealing.SEED_BYTES]).public != key.public:
        raise ConfigError(f"cannot use the {key.kind} key of {key.name!r}: the key file is damaged")
    return body


def unlock_root_key(path: Path) -> sealing.SigningKey:
    """Return the root key in a key file or a recovery file, asking for any passphrase."""
    key = _read_kind(path, "root", "recovery")
    seeds = decrypt_private_key_seeds(key, ask_passphrase(key))
    return sealing.SigningKey(seeds[: sealing.SEED_BYTES])


def unlock_operator(path: Path, instead: str = "") -> tuple[OperatorKey, bytes]:
    """Unlock an operator key file; return the key and its private seeds for the key agent.

    ``instead`` is appended to the error message if there is no terminal to prompt on.
    """
    key = _read_kind(path, "operator")
    body = decrypt_private_key_seeds(key, ask_passphrase(key, instead))
    return operator_key_from_seeds(key.name, body), body


def unlock_openers(path: Path) -> dict[str, sealing.Opener]:
    """Return the decryption keys in an operator key, root key or recovery file, by public key."""
    if read(path).kind == "operator":
        key = unlock_operator(path)[0]
        return {key.seal: key.opener}
    root = unlock_root_key(path)
    return {sealing.exchange_of(root.public): root}


def operator_key_from_seeds(name: str, body: bytes) -> OperatorKey:
    """Return the operator key derived from 64 bytes of seeds, or from 32 if it only signs."""
    signer = sealing.SigningKey(body[: sealing.SEED_BYTES])
    if len(body) == sealing.SEED_BYTES:
        return OperatorKey(
            name=name, public=signer.public, seal="", signer=signer, opener=_NoOpener()
        )
    opener = _opening_key(body)
    return OperatorKey(
        name=name, public=signer.public, seal=opener.public, signer=signer, opener=opener
    )


def new_passphrase(subject: str, instead: str = NO_PASSPHRASE_HINT) -> str:
    """Prompt twice for a new key's passphrase, or read it from ``EDGE_PASSPHRASE_FILE``."""
    from_file = _passphrase_from_file()
    passphrase = _prompt(f"New passphrase for {subject}: ", from_file, instead)
    if len(passphrase.removeprefix(BYTE_ORDER_MARK)) < MIN_PASSPHRASE_LENGTH:
        raise ConfigError(f"the passphrase must have at least {MIN_PASSPHRASE_LENGTH} characters")
    if _prompt("Repeat the passphrase: ", from_file) != passphrase:
        raise ConfigError("cannot use the passphrase: the two entries differ; try again")
    return passphrase


@contextmanager
def reuse_passphrase(passphrase: str | None) -> Iterator[None]:
    """Reuse a passphrase that was just typed for all prompts in the ``with`` block."""
    token = _REUSED_PASSPHRASE.set(passphrase)
    try:
        yield
    finally:
        _REUSED_PASSPHRASE.reset(token)


def encrypt(plain: KeyFile, body: bytes, passphrase: str, memory: int = KDF_MEMORY) -> KeyFile:
    """Return the key file ``plain`` with the private key data ``body`` encrypted by a passphrase.

    ``memory`` is the memory cost of the key derivation, in bytes.
    """
    salt = secrets.token_bytes(sodium.crypto_pwhash_SALTBYTES)
    nonce = secrets.token_bytes(sodium.crypto_secretbox_NONCEBYTES)
    derived = _derive_key(passphrase.removeprefix(BYTE_ORDER_MARK), salt, KDF_OPERATIONS, memory)
    box = sealing.to_text(nonce + sodium.crypto_secretbox(body, nonce, derived))
    return msgspec.structs.replace(
        plain, body=box, salt=sealing.to_text(salt), operations=KDF_OPERATIONS, memory=memory
    )


def _decrypt(key: KeyFile, box: bytes, passphrase: str) -> bytes:
    """Decrypt a key with a passphrase, trying it without a byte order mark first.

    Up to release 0.5.0, the byte order mark of a passphrase file became part of the passphrase.
    """
    if passphrase.startswith(BYTE_ORDER_MARK):
        with suppress(CryptoError):
            return _decrypt(key, box, passphrase.removeprefix(BYTE_ORDER_MARK))
    derived = _derive_key(passphrase, sealing.from_text(key.salt), key.operations, key.memory)
    nonce_size = sodium.crypto_secretbox_NONCEBYTES
    return sodium.crypto_secretbox_open(box[nonce_size:], box[:nonce_size], derived)


def _derive_key(passphrase: str, salt: bytes, operations: int, memory: int) -> bytes:
    size = sodium.crypto_secretbox_KEYBYTES
    algorithm = sodium.crypto_pwhash_ALG_ARGON2ID13
    return sodium.crypto_pwhash_alg(size, passphrase.encode(), salt, operations, memory, algorithm)


def _opening_key(body: bytes) -> sealing.OpeningKey:
    return sealing.OpeningKey(body[sealing.SEED_BYTES :])


def _read_kind(path: Path, kind: KeyKind, *alternatives: KeyKind) -> KeyFile:
    key = read(path, kind)
    if key.kind not in (kind, *alternatives):
        raise ConfigError(f"cannot use {path}: it is the {key.kind} key, not the {kind} key")
    return key


def _check_private(path: Path) -> None:
    """Reject a key that other users can read, as ssh does: it may be compromised."""
    if stat.S_IMODE(path.stat().st_mode) & 0o077:
        problem = f"cannot use the key {path}: others on this machine may read it"
        raise ConfigError(f"{problem}; run `chmod 600 {path}`, or replace the key")


def ask_passphrase(key: KeyFile, instead: str = "") -> str | None:
    """Return the passphrase of an existing key from a file or a prompt; None if it has none.

    ``instead`` is added to the advice in the error that is raised if there is no terminal.
    """
    if not key.is_locked:
        return None
    if (reused := _REUSED_PASSPHRASE.get()) is not None:
        return reused
    from_file = _passphrase_from_file()
    return _prompt(f"Passphrase of the {key.kind} key {key.name!r}: ", from_file, instead)


def _passphrase_from_file() -> str | None:
    """Return the passphrase from ``EDGE_PASSPHRASE_FILE``, or None if it is not set.

    The byte order mark of UTF-8 stays, because `_decrypt` may need it.
    """
    path = os.environ.get(PASSPHRASE_VARIABLE)
    if not path:
        return None
    content = files.read(Path(path), at_most=MAX_PASSPHRASE_LENGTH)
    if content is None:
        raise ConfigError(f"cannot read the passphrase: there is no file {path}")
    try:
        text = decode_text(content)
    except ValueError as error:
        raise ConfigError(f"cannot read the passphrase in {path}: {error}") from error
    mark = BYTE_ORDER_MARK if content.startswith(BYTE_ORDER_MARK.encode()) else ""
    return (mark + text).strip("\r\n")


def _prompt(prompt: str, from_file: str | None, instead: str = "") -> str:
    """Return the passphrase from the file if there is one, or else prompt for it."""
    if from_file is not None:
        return from_file
    if not _has_terminal():
        advice = f"set {PASSPHRASE_VARIABLE} to a file that contains the passphrase{instead}"
        raise ConfigError(f"cannot ask for a passphrase: no terminal; {advice}")
    return getpass.getpass(prompt)


def _has_terminal() -> bool:
    """Return whether there is a terminal to prompt on, even if stdin is a pipe."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return sys.stdin.isatty()
    return True
