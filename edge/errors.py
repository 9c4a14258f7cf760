"""The exception hierarchy, grouped by cause.

::

    EdgeError
    ├── ManifestError        invalid manifest; the error names the line
    ├── ConfigError          invalid local set-up: a setting, a key, a folder
    │   ├── KeyMissing       the signing key is not on this machine
    │   ├── DiskNotPrepared  a new device must first encrypt its folders
    │   └── StoreError       stored state cannot be read or written
    │       ├── StoreAway    the database server is temporarily unavailable
    │       └── Damaged      a device's identity files are corrupt
    ├── WireError            data from a peer violates the protocol
    ├── TrustError           verification failed: signature, scope, recipient, version
    ├── RequestError         the hub rejected a request
    ├── LabError             a local lab operation failed
    │   └── LabMissing       no lab, or no machine in it, has that name
    ├── ImageError           an image cannot be built, changed, written or booted
    └── TemporaryError       transient failure; a retry may succeed
        ├── Unreachable      no response from the server
        │   └── ProxyError   a device's HTTP proxy is in the way
        └── RuntimeFailure   a Podman operation failed

Messages begin with "cannot", name the thing and the place, and say what to do.
Expected outcomes are values (`edge.trust.Refused`), not exceptions.
"""


class EdgeError(Exception):
    """Base class of all errors that Tutti raises on purpose."""


class ManifestError(EdgeError):
    """A manifest is invalid or asks for something unsupported.

    Attributes: ``path`` is the dotted key (``workload.web.image``); ``file`` and
    ``line`` are set where known (``line`` counts from 1, and is 0 when unknown).
    """

    def __init__(self, problem: str, *, path: str = "", file: str = "", line: int = 0) -> None:
        """Store the problem and its location separately, so callers can add the file name."""
        super().__init__(problem)
        self.problem = problem
        self.path = path
        self.file = file
        self.line = line

    def __str__(self) -> str:
        """Return ``file:line: path: problem`` with unknown parts left out."""
        place = f"{self.file}:{self.line}" if self.line else self.file
        return ": ".join(part for part in (place, self.path, self.problem) if part)


class ConfigError(EdgeError):
    """This machine's configuration (a setting, key or folder) is missing or invalid."""


class KeyMissing(ConfigError):  # noqa: N818 - reads as the state it names
    """The private key needed for signing is not on this machine."""


class DiskNotPrepared(ConfigError):  # noqa: N818 - reads as the state it names
    """A new device needs `edge-node prepare-disk`, which cannot run in the daemon's sandbox."""


class StoreError(ConfigError):
    """State on disk cannot be read or written."""


class Damaged(StoreError):  # noqa: N818 - reads as the state it names
    """A device's identity files (its keys) can be read, but their content is corrupt."""


class StoreAway(StoreError):  # noqa: N818 - reads as the state it names
    """The database server is temporarily unavailable."""


class WireError(EdgeError):
    """Data from a peer violates the protocol; nothing was changed."""


class TrustError(EdgeError):
    """A signature, permission or certificate check failed; ``reason`` is the error code."""

    def __init__(self, reason: str, problem: str) -> None:
        """Store the reason code separately from the message."""
        super().__init__(problem)
        self.reason = reason


class RequestError(EdgeError):
    """The hub refused a request; ``status`` is the HTTP status code."""

    def __init__(self, status: int, reason: str, problem: str) -> None:
        """Store the status and reason code, which callers act on."""
        super().__init__(problem)
        self.status = status
        self.reason = reason


class LabError(EdgeError):
    """An operation on the local lab failed."""


class LabMissing(LabError):  # noqa: N818 - reads as the state it names
    """The named lab, or the named machine in a lab, does not exist."""


class ImageError(EdgeError):
    """An operating system image cannot be built, changed, written or booted."""


class TemporaryError(EdgeError):
    """A transient failure; a retry after ``retry_after`` seconds may succeed."""

    def __init__(self, problem: str, *, retry_after: float = 1.0) -> None:
        """Store the suggested delay before a retry, in seconds."""
        super().__init__(problem)
        self.retry_after = retry_after


class Unreachable(TemporaryError):  # noqa: N818 - reads as the state it names
    """A server cannot be reached or did not respond."""


class ProxyError(Unreachable):
    """A connection through a device's HTTP proxy failed; ``kind`` is the reported problem."""

    def __init__(self, kind: str, summary: str, advice: str) -> None:
        """Store the parts of the message separately, for the status report."""
        super().__init__(f"{summary}; {advice}")
        self.kind = kind
        self.summary = summary
        self.advice = advice


class RuntimeFailure(TemporaryError):  # noqa: N818 - Podman's failure, not ours
    """A container runtime (Podman) operation failed; a retry may succeed."""
