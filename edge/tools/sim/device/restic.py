"""A simulated backup server, and a fake restic that backs simulated volumes up to it."""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field, replace
from random import Random

from edge.errors import RuntimeFailure
from edge.model import Workload
from edge.model.workloads import BACKUP_REPOSITORY_VARIABLE
from edge.names import deployment_of
from edge.tools.sim.device.oracle import DataOracle
from edge.tools.sim.device.sickness import SimSickness
from edge.tools.sim.device.volumes import SimCopy, SimFiles
from node.backup.failures import BackupError
from node.backup.restic import FolderSize, Restic, RetryCallback, UploadRequest
from node.backup.snapshots import BackupSnapshot, RepositoryListing
from node.desired.agent import Agent

SERVER_DISK = "backup-server"
"""The `DataOracle`'s disk whose copies are the snapshots' contents, by snapshot ID."""
QUERY_SECONDS = (0.3, 1.5)
TRANSFER_SECONDS = (2.0, 15.0)
QUERY_TIMEOUT = 60
TRANSFER_TIMEOUT = 900
RETRY_INTERVAL = 5


@dataclass(slots=True, kw_only=True)
class SimBackupServer:
    """A simulated backup server, which a device reaches through its site's uplink."""

    is_up: bool = True
    repositories: dict[str, dict[str, BackupSnapshot]] = field(default_factory=dict)
    """The snapshots by address and ID."""
    transfers: list[tuple[str, str]] = field(default_factory=list)
    """Those in progress: ``upload`` or ``restore``, and the device's name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SimResticHost:
    """The simulated `ResticHost` of one daemon. Its restic containers end with the daemon."""

    agent: Agent
    server: SimBackupServer
    oracle: DataOracle
    rng: Random
    sickness: SimSickness
    has_uplink: Callable[[], bool]

    @asynccontextmanager
    async def open(
        self, slot: str, helper: Workload, on_retry: RetryCallback
    ) -> AsyncIterator[Restic]:
        needed = {f"{deployment_of(slot)}/{name}" for name in helper.secrets}
        if missing := needed - self.agent.device.secret_versions().keys():
            raise BackupError("local", f"secret {min(missing)} has not arrived")
        try:
            await self.sickness.reach_podman()
        except RuntimeFailure as error:
            raise BackupError("local", str(error)) from error
        yield SimRestic(self, helper.env[BACKUP_REPOSITORY_VARIABLE], on_retry)

    async def remove_helpers(self) -> None:
        pass

    def keep_caches(self, deployments: Collection[str]) -> None:
        pass


class SimRestic:
    """Implements `Restic`. Each command takes time, so a power cut can interrupt it anywhere."""

    def __init__(self, host: SimResticHost, address: str, on_retry: RetryCallback) -> None:
        self._host = host
        self._address = address
        self._on_retry = on_retry
        self._node = host.agent.device.name
        self._repositories = host.server.repositories
        self._storage = host.oracle.disks[self._node]
        self._contents = host.oracle.disks[SERVER_DISK].copies

    async def read_id(self) -> str:
        await self._request()
        if self._address not in self._repositories:
            raise BackupError("missing", "there is no repository")
        return hashlib.sha256(self._address.encode()).hexdigest()

    async def initialise(self) -> None:
        await self._request()
        self._repositories.setdefault(self._address, {})

    async def list_snapshots(self, repository_id: str) -> RepositoryListing:
        await self._request()
        snapshots = tuple(self._repositories[self._address].values())
        return RepositoryListing(id=repository_id, snapshots=snapshots)

    async def measure(self, folder: str) -> FolderSize:
        files = self._storage.local_copies[folder].files.values()
        size = sum(len(each.rows) for each in files)
        return FolderSize(files=len(files), size=size, is_empty=all(e.is_empty for e in files))

    async def upload(self, request: UploadRequest) -> str:
        copy = self._storage.local_copies[request.folder]
        snapshot_id = self._host.rng.randbytes(32).hex()
        with self._transferring("upload"):
            await self._request(TRANSFER_SECONDS, TRANSFER_TIMEOUT)
            if self._storage.local_copies.get(request.folder) != copy:
                self._host.oracle.report(self._node, "torn-backup", "its copy changed meanwhile")
            self._contents[snapshot_id] = replace(copy, files=dict(copy.files))
            self._repositories[self._address][snapshot_id] = BackupSnapshot(
                id=snapshot_id, taken_at=request.taken_at, host=request.host, tags=request.tags
            )
            await self._request()  # the device may never learn of its success
        return snapshot_id

    async def restore(self, snapshot: BackupSnapshot, folder: str) -> None:
        """Restore a snapshot. If interrupted, it leaves files that only look complete."""
        copy = self._contents[snapshot.id]
        damaged = dict.fromkeys(copy.files, SimFiles(is_corrupt=True))
        with self._transferring("restore"):
            self._storage.copies[folder] = SimCopy(files=damaged, snapshot=copy.snapshot)
            await self._request(TRANSFER_SECONDS, TRANSFER_TIMEOUT)
            self._storage.copies[folder] = replace(copy, files=dict(copy.files))

    def stream(self, arguments: tuple[str, ...]) -> AsyncGenerator[bytes]:
        raise BackupError("local", f"the simulator's snapshots have no files to {arguments[0]}")

    async def forget(self, snapshot_ids: Sequence[str]) -> None:
        await self._request()
        for snapshot_id in snapshot_ids:
            self._repositories[self._address].pop(snapshot_id, None)
            self._contents.pop(snapshot_id, None)
        self._host.oracle.audit(self._node, "the expiry of backups")

    async def prune(self) -> None:
        await self._request(TRANSFER_SECONDS, TRANSFER_TIMEOUT)

    async def list_locks(self) -> Sequence[str]:
        return ()

    async def remove_all_locks(self) -> None:
        pass

    async def check(self, part: int, parts: int) -> None:  # noqa: ARG002 - nothing is damaged
        await self._request(TRANSFER_SECONDS, TRANSFER_TIMEOUT)

    @contextmanager
    def _transferring(self, kind: str) -> Iterator[None]:
        self._host.server.transfers.append((kind, self._node))
        try:
            yield
        finally:
            self._host.server.transfers.remove((kind, self._node))

    async def _request(
        self, seconds: tuple[float, float] = QUERY_SECONDS, within: int = QUERY_TIMEOUT
    ) -> None:
        """Simulate one request to the backup server, which takes a random time in ``seconds``.

        While the server is unreachable, retry for up to ``within`` seconds, then raise
        `BackupError`.
        """
        await asyncio.sleep(self._host.rng.uniform(*seconds))
        error = BackupError("unreachable", "the server does not answer")
        for attempt in range(within // RETRY_INTERVAL):
            if self._host.server.is_up and self._host.has_uplink():
                if attempt:
                    self._on_retry(None)
                return
            if not attempt:
                self._on_retry(error)
            await asyncio.sleep(RETRY_INTERVAL)
        raise error
