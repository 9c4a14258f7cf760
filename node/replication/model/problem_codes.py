"""Why an order or a sync failed, for the rules that treat some failures differently.

A standby sends its error as text, because every release expects that. `parse_peer_error` is the
only reader of that text, and the words that it matches must never change.
"""

from typing import Literal

from edge.errors import EdgeError

ProblemCode = Literal[
    "", "inexact", "no-point", "no-space", "no-space-for-point", "no-volumes", "unreachable"
]
"""The code is empty for a success, and for a failure that needs no special treatment."""
NO_SPACE_CODES: tuple[ProblemCode, ...] = ("no-space", "no-space-for-point")
NO_POINT_CODES: tuple[ProblemCode, ...] = ("no-point", "no-space-for-point")

INEXACT = "cannot make an exact copy"
NO_SPACE = "not enough disk space"
NO_POINT = "cannot keep a restore point, so syncs wait until the workload is healthy"
NO_SPACE_FOR_POINT = "the disk was too full to keep it"
_SYSTEM_DISK_FULL = ("no space left on device", "disk is full")
"""The texts of the C library and SQLite. Podman passes them on without a code."""


class CodedError(EdgeError):
    """An error that carries a `ProblemCode`, so that callers need not parse its text."""

    def __init__(self, problem: str, code: ProblemCode) -> None:
        super().__init__(problem)
        self.code: ProblemCode = code


def classify(error: BaseException) -> ProblemCode:
    """Return the code of an error, or of the error that caused it."""
    if isinstance(error, CodedError):
        return error.code
    if any(each in str(error).lower() for each in _SYSTEM_DISK_FULL):
        return "no-space"
    return classify(error.__cause__) if error.__cause__ else ""


def parse_peer_error(text: str) -> ProblemCode:
    """Return the code of the error that the other end of a sync has sent."""
    if text.startswith(INEXACT):
        return "inexact"
    signs = (NO_SPACE, NO_SPACE_FOR_POINT, *_SYSTEM_DISK_FULL)
    is_full = any(each in text.lower() for each in signs)
    if text.startswith(NO_POINT):
        return "no-space-for-point" if is_full else "no-point"
    return "no-space" if is_full else ""
