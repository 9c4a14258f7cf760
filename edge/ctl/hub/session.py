"""The hub session that is cached between commands, with its TLS settings."""

from pathlib import Path

import msgspec
from msgspec import Struct

from edge import files

SESSION_FILE = "session.json"
MAX_SESSION_FILE_BYTES = 1024 * 1024  # bytes; nearly all of it is the CA certificate


class CachedSession(Struct, frozen=True, kw_only=True):
    """A session token, as cached in the context's folder."""

    hub: str = ""
    token: str = ""
    expires_at: float = 0.0
    ca: str = ""
    """The CA that verified the hub's certificate; "" in a file of an earlier release."""
    floor: float = 0.0
    """A time that certificates must be valid beyond, whatever the local clock says."""
    trust: int = 0
    """The version of the newest trust document."""


def read(path: Path, now: float) -> CachedSession | None:
    """Return the cached session, or None if there is none or it has expired."""
    content = files.read(path, at_most=MAX_SESSION_FILE_BYTES)
    try:
        cached = msgspec.json.decode(content or b"{}", type=CachedSession)
    except (msgspec.MsgspecError, RecursionError):
        return None
    return cached if cached.token and cached.expires_at > now else None
