"""The exit codes of edgectl, and which error maps to which.

The numbers are a stable interface (docs/edgectl.md) that scripts depend on.
"""

import enum
from collections.abc import Iterator
from contextlib import contextmanager

from edge.errors import (
    EdgeError,
    KeyMissing,
    LabMissing,
    RequestError,
    TrustError,
    Unreachable,
)


class Exit(enum.IntEnum):
    """An exit code of edgectl."""

    OK = 0
    FAILURE = 1
    USAGE = 2
    NOT_FOUND = 3
    NOT_ALLOWED = 4
    UNREACHABLE = 5
    ROLLOUT_FAILED = 6
    TIMED_OUT = 7
    OVERTAKEN = 8
    INTERRUPTED = 130
    """The shell's convention for SIGINT: 128 + 2."""


MEANINGS = {
    Exit.OK: "success",
    Exit.FAILURE: "failure",
    Exit.USAGE: "usage error",
    Exit.NOT_FOUND: "not found",
    Exit.NOT_ALLOWED: "not allowed",
    Exit.UNREACHABLE: "hub unreachable",
    Exit.ROLLOUT_FAILED: "rollout failed or rolled back",
    Exit.TIMED_OUT: "timed out (the change continues)",
    Exit.OVERTAKEN: "conflict with a newer change",
    Exit.INTERRUPTED: "interrupted (submitted changes continue)",
}
# HTTP 401 and 403 reject a caller, 404 a name, 409 a version that was used already.
BY_STATUS = {
    401: Exit.NOT_ALLOWED,
    403: Exit.NOT_ALLOWED,
    404: Exit.NOT_FOUND,
    409: Exit.OVERTAKEN,
}


class Ended(EdgeError):  # noqa: N818 - not always an error
    """Ends a command with a specific exit code and a message."""

    def __init__(self, code: Exit, problem: str) -> None:
        """Store the exit code with the message."""
        super().__init__(problem)
        self.code = code


def code_of(error: EdgeError) -> Exit:
    """Return the exit code for an error."""
    match error:
        case Ended():
            return error.code
        case RequestError():
            return BY_STATUS.get(error.status, Exit.FAILURE)
        case TrustError() | KeyMissing():
            return Exit.NOT_ALLOWED
        case Unreachable():
            return Exit.UNREACHABLE
        case LabMissing():
            return Exit.NOT_FOUND
        case _:
            return Exit.FAILURE


def not_found(problem: str) -> Ended:
    """Return the error for a name that does not exist (exit code 3)."""
    return Ended(Exit.NOT_FOUND, problem)


@contextmanager
def first_call() -> Iterator[None]:
    """Add a hint to the error if a hub address that was just typed is unreachable."""
    try:
        yield
    except Unreachable as error:
        advice = "check the address, and that `edge-hub` is running there"
        raise Ended(Exit.UNREACHABLE, f"{error}; {advice}") from error


def epilogue() -> str:
    """Return the line of `edgectl --help` that lists the exit codes."""
    codes = ", ".join(f"{code.value} {text}" for code, text in MEANINGS.items())
    return f"Exit codes: {codes}."
