"""The interface to restic. `node.backup.commands` implements it, and the simulator has a fake."""

from collections.abc import AsyncGenerator, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from msgspec import Struct

from edge.model import Workload
from node.backup.failures import BackupError
from node.backup.snapshots import BackupSnapshot, RepositoryListing, SnapshotTags

type RetryCallback = Callable[[BackupError | None], None]
"""Gets an error that restic keeps retrying, which it does for 15 minutes; None once it ends."""


class FolderSize(Struct, frozen=True, kw_only=True):
    """The number of files and bytes in a copy's folder, for its `SnapshotTags`."""

    files: int
    size: int
    is_empty: bool


class UploadRequest(Struct, frozen=True, kw_only=True):
    """A folder, and the metadata of its new snapshot."""

    folder: str
    tags: SnapshotTags
    host: str
    taken_at: float
    parent: str = ""
    """The snapshot with which restic compares the files' inodes and times."""


class Restic(Protocol):
    """One repository. Each method raises `BackupError` if it fails."""

    async def read_id(self) -> str:
        """Return the repository's ID, or fail within a minute.

        If the repository does not exist, the `BackupError` has the code ``missing``.
        """

    async def initialise(self) -> None: ...

    async def list_snapshots(self, repository_id: str) -> RepositoryListing: ...

    async def measure(self, folder: str) -> FolderSize: ...

    async def upload(self, request: UploadRequest) -> str:
        """Store a complete snapshot, and return its ID."""

    async def restore(self, snapshot: BackupSnapshot, folder: str) -> None:
        """Make an existing folder equal to a snapshot, and verify it."""

    def stream(self, arguments: tuple[str, ...]) -> AsyncGenerator[bytes]:
        """Run a command that only reads the repository, and yield its standard output."""

    async def forget(self, snapshot_ids: Sequence[str]) -> None: ...

    async def prune(self) -> None:
        """Delete the data that no snapshot uses."""

    async def list_locks(self) -> Sequence[str]:
        """Return the IDs of the locks. A running restic replaces its lock every five minutes."""

    async def remove_all_locks(self) -> None: ...

    async def check(self, part: int, parts: int) -> None:
        """Check the structure, and read one part of the data. Parts are numbered from 1."""


class ResticHost(Protocol):
    """Runs restic on a device."""

    def open(
        self, slot: str, helper: Workload, on_retry: RetryCallback
    ) -> AbstractAsyncContextManager[Restic]: ...

    async def remove_helpers(self) -> None:
        """Remove the containers that an earlier daemon has left; raise `EdgeError` on failure."""

    def keep_caches(self, deployments: Collection[str]) -> None:
        """Remove restic's caches, except those of these deployments."""
