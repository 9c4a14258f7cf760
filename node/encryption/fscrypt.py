"""The kernel's calls for ext4's encrypted folders (fscrypt). They raise `OSError`.

A key belongs to a whole file system, so any folder on it serves to add or remove one. The calls
need no capability, and those for keys also work on a read-only mount.
"""

import errno
import fcntl
import os
import struct
from pathlib import Path

KEY_BYTES = 64  # AES-256-XTS uses two keys

# The numbers and structures of <linux/fscrypt.h>.
SET_POLICY = 0x800C6613
GET_POLICY = 0xC0096616
ADD_KEY = 0xC0506617
REMOVE_KEY = 0xC0406618
GET_KEY_STATUS = 0xC080661A
POLICY_VERSION = 2
AES_256_XTS = 1  # for contents
AES_256_CTS = 4  # for names
PAD_NAMES_TO_32 = 3
BY_IDENTIFIER = 2
KEY_PRESENT = 2
FILES_BUSY = 1
POLICY = struct.Struct("=4B4x16s")
POLICY_REQUEST = struct.Struct("=Q8x16s")
ADD_REQUEST = struct.Struct("=I4x16s16xI36x")
REMOVE_REQUEST = struct.Struct("=I4x16s16xI20x")
STATUS_REQUEST = struct.Struct("=I4x16s40xI60x")
NO_POLICY_ERRORS = frozenset({errno.ENODATA, errno.EOPNOTSUPP, errno.ENOTTY, errno.ENOENT})


def add_key(folder: Path, key: bytes) -> bytes:
    """Give a key to the folder's file system, and return the key's identifier."""
    reply = _call(folder, ADD_KEY, ADD_REQUEST.pack(BY_IDENTIFIER, b"", len(key)) + key)
    return bytes(ADD_REQUEST.unpack_from(reply)[1])


def remove_key(folder: Path, identifier: bytes) -> bool:
    """Erase a key from the kernel's memory. Return False if open files remain readable."""
    try:
        reply = _call(folder, REMOVE_KEY, REMOVE_REQUEST.pack(BY_IDENTIFIER, identifier, 0))
    except OSError as error:
        if error.errno == errno.ENOKEY:
            return True
        raise
    return not REMOVE_REQUEST.unpack(reply)[2] & FILES_BUSY


def has_key(folder: Path, identifier: bytes) -> bool:
    reply = _call(folder, GET_KEY_STATUS, STATUS_REQUEST.pack(BY_IDENTIFIER, identifier, 0))
    return bool(STATUS_REQUEST.unpack(reply)[2] == KEY_PRESENT)


def encrypt(folder: Path, identifier: bytes) -> None:
    """Encrypt an empty folder, and everything that is created in it later."""
    policy = POLICY.pack(POLICY_VERSION, AES_256_XTS, AES_256_CTS, PAD_NAMES_TO_32, identifier)
    _call(folder, SET_POLICY, policy)


def key_identifier(folder: Path) -> bytes | None:
    """Return the identifier of a folder's key, or None if the folder is plain or missing."""
    try:
        reply = _call(folder, GET_POLICY, POLICY_REQUEST.pack(POLICY.size, b""))
    except OSError as error:
        if error.errno in NO_POLICY_ERRORS:
            return None
        raise
    return bytes(POLICY_REQUEST.unpack(reply)[1])


def _call(folder: Path, request: int, argument: bytes) -> bytearray:
    buffer = bytearray(argument)
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.ioctl(descriptor, request, buffer)
    finally:
        os.close(descriptor)
    return buffer
