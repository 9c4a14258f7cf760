"""The ways in which a backup or a restore fails, each with its remedy."""

from msgspec import Struct

from edge.errors import EdgeError, RuntimeFailure
from edge.util.text_utils import to_single_line

CAUSE_LENGTH_MAX = 400
REMEDIES = {
    "local": "",  # the cause has the remedy
    "unreachable": "check the server, and the address and login in the backup table",
    "missing": "check the address and the server; if the repository is lost, use a new path",
    "bad-path": (
        "check the address; rest-server accepts at most two folder levels, and none named"
        " config, data, index, keys, locks or snapshots"
    ),
    "no-bucket": "check the address, or create the bucket",
    "half-initialised": "if its folder has no snapshots, remove that folder on the server",
    "wrong-password": "set the repository's password; if another fleet uses it, use a new path",
    "shared": "give each its own path",
    "full": "free space on the server",
    # A full append-only server also refuses restic's second attempt to write a file.
    "denied": "check the login, the server's free space, and that the repository is writable",
    "locked": "a stale lock is removed after 30 minutes",
    "partial": "check the device's disk",
    "damaged": "run restic check --read-data on the repository, and follow its advice",
    "append-only": 'set keep = "all", and prune on the server',
    "failed": "check the server's log, its free space, and that the repository is writable",
}
LOSS_CODES = frozenset(
    {"unreachable", "missing", "no-bucket", "half-initialised", "wrong-password", "damaged"}
)
"""The failures that a lost server, repository or password can cause."""


class BackupProblem(Struct, frozen=True):
    """A failure of a backup or a restore, as it is stored and reported."""

    code: str
    text: str


class BackupError(EdgeError):
    """An operation on a repository has failed. ``code`` is a key of `REMEDIES`."""

    def __init__(self, code: str, cause: str) -> None:
        parts = (to_single_line(cause, CAUSE_LENGTH_MAX), REMEDIES[code])
        super().__init__("; ".join(filter(None, parts)))
        self.code = code

    def as_problem(self, action: str) -> BackupProblem:
        return BackupProblem(self.code, f"cannot {action}: {self}")


class InterruptedRestoreError(RuntimeFailure):
    """The server has failed during a restore, and the files restored so far are worth keeping."""


def shared_repository(other_source: str) -> BackupError:
    cause = f"the repository has backups of another fleet, deployment or site ({other_source})"
    return BackupError("shared", cause)
