"""Turns a registry's error responses into exceptions, with retry delays."""

from email.utils import parsedate_to_datetime

import msgspec

from edge import legible
from edge.errors import EdgeError, RequestError, TemporaryError

UNAUTHORISED, FORBIDDEN, NOT_FOUND, TOO_MANY, BROKEN = 401, 403, 404, 429, 500
AGAIN_AFTER = 60.0  # seconds
EPOCH = 1e9  # Docker Hub sends a timestamp where RFC 9110 specifies seconds
WANTS_TLS, LOOKED_AT = b"HTTPS", 1000  # in Go's and nginx's error pages
MINUTE, HOUR = 60, 3600  # seconds
SENTENCE_MAX = 160  # characters


class Refusal(msgspec.Struct, frozen=True, kw_only=True):
    """An error response from a registry, with the request that caused it."""

    registry: str
    path: str
    """The requested path; "" for a token request."""
    status: int
    said: bytes = b""
    retry_after: str = ""
    has_login: bool = False


class _ErrorEntry(msgspec.Struct, frozen=True):
    message: str = ""


class _ErrorBody(msgspec.Struct, frozen=True):
    """``errors`` as in distribution-spec, or ``details`` as token services send."""

    errors: tuple[_ErrorEntry, ...] = ()
    details: str = ""


def error(response: Refusal, now: float) -> EdgeError:
    """Return the exception for an error response; ``now`` is in epoch seconds."""
    status, name = response.status, response.registry
    message = _error_message(response.said)
    detail = f": {message}" if message else ""
    if status in {UNAUTHORISED, FORBIDDEN}:
        return login(name, has_login=response.has_login, said=detail)
    if status == NOT_FOUND:
        resource = response.path.removeprefix("/v2/") or "a token"
        problem = f"cannot find {resource} at {name}: it does not exist in the registry"
        return RequestError(status, "not-found", problem)
    if status == TOO_MANY or status >= BROKEN:
        delay = pause(response.retry_after, now)
        problem = f"cannot use registry {name} now: it returned HTTP {status}{detail}"
        advice = f"; try again in {_duration(delay)}"
        if status == TOO_MANY and not response.has_login:
            advice += f", or log in: {command(name)}"
        return TemporaryError(problem + advice, retry_after=delay)
    if WANTS_TLS in response.said[:LOOKED_AT]:
        problem = f"cannot use registry {name} without TLS: it requires HTTPS"
        return RequestError(status, "wants-tls", problem)
    problem = f"cannot use registry {name}: it returned HTTP {status}{detail}"
    return RequestError(status, "refused", problem)


def login(registry: str, *, has_login: bool, said: str = "") -> RequestError:
    """Return the error for missing or rejected credentials."""
    if has_login:
        problem = f"cannot log in to registry {registry}: credentials rejected{said}"
        advice = f"renew it with {command(registry)}"
        return RequestError(UNAUTHORISED, "login-refused", f"{problem}; {advice}")
    problem = f"cannot read from registry {registry} without logging in{said}"
    advice = f"log in with {command(registry)}"
    return RequestError(UNAUTHORISED, "login-needed", f"{problem}; {advice}")


def command(registry: str) -> str:
    """Return the `edgectl` command that logs in to a registry."""
    return f"`edgectl registry login {registry}`"


def pause(retry_after: str, now: float) -> float:
    """Return the delay in seconds for ``Retry-After``, a number or a date."""
    text = retry_after.strip()
    if text.isdecimal():
        seconds = float(text)
        return max(0.0, seconds - now) if seconds > EPOCH else seconds
    try:
        return max(0.0, parsedate_to_datetime(text).timestamp() - now)
    except (ValueError, TypeError, OverflowError):
        return AGAIN_AFTER


def _error_message(body: bytes) -> str:
    """Return the registry's own error message, sanitised for display."""
    try:
        parsed = msgspec.json.decode(body, type=_ErrorBody)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return ""
    message = next(
        (each.message for each in parsed.errors if each.message), parsed.details
    )
    return legible.line(message, SENTENCE_MAX).rstrip(".")


def _duration(seconds: float) -> str:
    if seconds < 2 * MINUTE:
        return f"{seconds:.0f} s"
    if seconds < 2 * HOUR:
        return f"{seconds / MINUTE:.0f} min"
    return f"{seconds / HOUR:.0f} h"
