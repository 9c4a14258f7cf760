"""Implements `Restic` with restic's command line."""

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from datetime import UTC, datetime

from edge.util.units import MIB, format_size
from node.backup import output, snapshots
from node.backup.failures import BackupError
from node.backup.helper_spec import ResticCommand
from node.backup.output import RepositoryConfig, ResticOutput
from node.backup.restic import FolderSize, UploadRequest
from node.backup.snapshots import BackupSnapshot, RepositoryListing
from node.containers.podman_api import run_in_thread

OPEN_TIMEOUT = 60.0
"""restic would retry a refused connection or a wrong S3 key for many minutes."""
QUERY_TIMEOUT = 900.0
IDS_PER_COMMAND = 500
"""Limits the length of a command line, and the memory for its output."""
RESERVED_BYTES = 256 * MIB
"""The disk space that a restore leaves free, as a copy does."""
STAT_BLOCK_BYTES = 512
COMMON_OPTIONS = ("--json", "--quiet", "--option=rest.connections=2", "--option=s3.connections=2")
"""Each connection holds a pack in memory. `prune` needs two."""


class ResticCommands:
    """Runs the commands for one repository."""

    def __init__(
        self,
        run: Callable[[ResticCommand], Awaitable[ResticOutput]],
        turn: asyncio.Lock,
        stream: Callable[[ResticCommand], AsyncGenerator[bytes]],
    ) -> None:
        """Create the client.

        ``turn`` is a lock that all of a device's backups share, to limit restic's use of memory.
        """
        self._run_restic = run
        self._turn = turn
        self._stream = stream

    async def check_version(self) -> None:
        output.check_version(await self._run_restic(ResticCommand(("version",), OPEN_TIMEOUT)))

    async def read_id(self) -> str:
        stdout = await self._require(_command("cat", "config", "--no-lock", within=OPEN_TIMEOUT))
        return output.decode(stdout, RepositoryConfig).id

    async def initialise(self) -> None:
        """Create the repository, without interruption: a half-created one needs manual removal."""
        arguments = ("init", *COMMON_OPTIONS)
        async with self._turn:  # a test of the repository may coincide with the first upload
            result = await self._run(
                ResticCommand(arguments, QUERY_TIMEOUT, is_interruptible=False)
            )
        if result.exit_code != 0 and not output.is_initialised_already(result):
            raise output.describe_init_failure(result)

    async def list_snapshots(self, repository_id: str) -> RepositoryListing:
        """Return the repository's snapshots, and the IDs of the damaged ones.

        `restic snapshots` omits damaged ones without an error, so the files are listed too.
        """
        snapshot_ids = await self._list_ids()
        readable: dict[str, BackupSnapshot | None] = {}
        for batch in _batches(snapshot_ids):
            command = _command("snapshots", "--no-lock", *batch, within=QUERY_TIMEOUT)
            readable |= output.parse_snapshots(await self._require(command))
        return RepositoryListing(
            id=repository_id,
            snapshots=tuple(filter(None, readable.values())),
            damaged=tuple(each for each in snapshot_ids if each not in readable),
        )

    async def measure(self, folder: str) -> FolderSize:
        try:
            return await run_in_thread(_measure, folder)
        except OSError as error:
            raise BackupError("partial", f"cannot read the local copy: {error}") from error

    async def upload(self, request: UploadRequest) -> str:
        arguments = (
            *("backup", *COMMON_OPTIONS, "--no-scan", "--cleanup-cache", f"--host={request.host}"),
            f"--time={datetime.fromtimestamp(request.taken_at, UTC):%Y-%m-%d %H:%M:%S}",
            f"--parent={request.parent}" if request.parent else "--force",
            *(f"--tag={each}" for each in snapshots.encode_tags(request.tags)),
            ".",
        )
        async with self._turn:
            stdout = await self._require(ResticCommand(arguments, folder=request.folder))
        summary = output.parse_summary(stdout)
        saved = summary.total_files_processed
        if saved != request.tags.files or not summary.snapshot_id:
            raise BackupError("partial", f"restic saved {saved} of {request.tags.files} files")
        return summary.snapshot_id

    async def restore(self, snapshot: BackupSnapshot, folder: str) -> None:
        needed = snapshot.tags.size - (await self.measure(folder)).size + RESERVED_BYTES
        disk = os.statvfs(folder)
        no_space = f"not enough disk space: it needs {format_size(needed)}; free some on the device"
        if disk.f_bavail * disk.f_frsize < needed:
            raise BackupError("local", no_space)
        options = ("--no-lock", "--sparse", "--verify", "--delete", "--target=.")
        arguments = ("restore", *COMMON_OPTIONS, *options, snapshot.id)
        try:
            await self._require(ResticCommand(arguments, folder=folder, is_writable=True))
        except BackupError as error:
            if error.code == "full":  # a restore writes nothing to the server
                raise BackupError("local", no_space) from error
            raise

    def stream(self, arguments: tuple[str, ...]) -> AsyncGenerator[bytes]:
        return self._stream(_command(*arguments))

    async def forget(self, snapshot_ids: Sequence[str]) -> None:
        """Remove snapshots, and check that they are gone.

        On an append-only server, restic removes nothing, and 0.18 still exits with 0.
        """
        for batch in _batches(snapshot_ids):
            result = await self._run(_command("forget", *batch, within=QUERY_TIMEOUT))
            if result.exit_code not in {0, output.EXIT_PARTIAL}:
                raise output.describe_failure(result)
            if not {*batch}.isdisjoint(await self._list_ids()):
                raise BackupError("append-only", "the server does not delete snapshots")

    async def prune(self) -> None:
        async with self._turn:
            await self._require(_command("prune"))

    async def list_locks(self) -> Sequence[str]:
        return await self._list_ids("locks")

    async def remove_all_locks(self) -> None:
        await self._require(_command("unlock", "--remove-all", within=QUERY_TIMEOUT))

    async def check(self, part: int, parts: int) -> None:
        """Verify the repository's structure and one part of its data.

        This takes no lock, because after a power cut an exclusive one would block backups.
        """
        command = _command("check", "--no-lock", f"--read-data-subset={part}/{parts}")
        async with self._turn:
            result = await self._run(command)
        if result.exit_code != 0:
            has_errors = output.parse_summary(result.stdout).num_errors
            raise output.describe_failure(result, "damaged" if has_errors else "failed")

    async def _list_ids(self, kind: str = "snapshots") -> list[str]:
        command = _command("list", kind, "--no-lock", within=QUERY_TIMEOUT)
        return sorted(output.SNAPSHOT_ID_PATTERN.findall(await self._require(command)))

    async def _require(self, command: ResticCommand) -> str:
        result = await self._run(command)
        if result.exit_code != 0:
            raise output.describe_failure(result)
        return result.stdout

    async def _run(self, command: ResticCommand) -> ResticOutput:
        """Run a restic command. If the repository is locked, remove stale locks and retry once.

        Other locks stay, because one may belong to a `prune` on the server.
        """
        result = await self._run_restic(command)
        if result.exit_code != output.EXIT_LOCKED:
            return result
        await self._run_restic(_command("unlock", within=QUERY_TIMEOUT))
        return await self._run_restic(command)


def _command(*arguments: str, within: float | None = None) -> ResticCommand:
    return ResticCommand((*arguments, *COMMON_OPTIONS), within)


def _batches(snapshot_ids: Sequence[str]) -> Iterator[Sequence[str]]:
    for start in range(0, len(snapshot_ids), IDS_PER_COMMAND):
        yield snapshot_ids[start : start + IDS_PER_COMMAND]


def _measure(root: str) -> FolderSize:
    """Return the number and disk usage of the regular files under ``root``, a copy of volumes.

    The volumes are its subfolders; the files directly in ``root`` are only metadata. The copy
    therefore counts as empty unless a subfolder has a file.
    """
    files = size = 0
    is_empty = True
    folders = [root]
    while folders:
        folder = folders.pop()
        with os.scandir(folder) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
                elif entry.is_file(follow_symlinks=False):
                    status = entry.stat(follow_symlinks=False)
                    files += 1
                    size += status.st_blocks * STAT_BLOCK_BYTES // max(1, status.st_nlink)
                    is_empty = is_empty and folder == root
    return FolderSize(files=files, size=size, is_empty=is_empty)
