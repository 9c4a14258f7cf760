"""A device's real backup code, with restic as a process instead of a container."""

import asyncio
import os
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from node.backup.commands import ResticCommands
from node.backup.helper_spec import LOW_MEMORY_ENVIRONMENT
from node.backup.manager import BackupManager
from node.backup.output import ResticOutput
from node.backup.repository import LocalCopy
from node.backup.state import BackupTarget
from node.desired.agent import Agent
from node.device import journal
from node.device.device import open_device_state
from node.settings import Settings
from tests.support import builders as a
from tests.support import restic

PASSWORD = "for-the-repository"


class BackupDevice:
    """Has one unit with the volume ``data``, and implements `ResticHost`."""

    def __init__(self, folder: Path, repository: str, **settings) -> None:
        self.folder = folder
        self.copy = folder / "copy"
        self.volume = self.copy / "data/data"
        self.volume.mkdir(parents=True)
        (self.copy / "snapshot.json").write_text("{}")
        root_key = os.urandom(32).hex()  # as if each device had joined after a key rotation
        (folder / "anchor").write_text(f"{a.FLEET} sha256:{root_key}\n")
        self.password = PASSWORD
        self.now = a.NOW
        self.uptime = 0.0
        self.timeout = 300.0
        """Shortens the timeouts of commands."""
        self.prefix: tuple[str, ...] = ()
        """A program that starts restic."""
        backup = a.backup(repository=repository, env=restic.S3_LOGIN, **settings)
        workload = a.workload("db", backup=backup)
        self.target = BackupTarget(slot="shop/db.1", workload=workload, volumes=("data",))
        self.restart()

    def restart(self) -> None:
        device = open_device_state(Settings(state=self.folder), None, os.urandom, lambda: self.now)
        agent = Agent(device=device, journal=journal.load(self.folder / "events"), facts=a.facts())
        agent.revisions["shop", 1] = a.deployment("shop", workloads=(self.target.workload,))
        self.manager = BackupManager(agent, self, device.store.state, lambda: self.uptime, bool)
        self.manager.keep_only([self.target])

    def edit(self, **settings) -> None:
        workload = a.workload("db", backup=replace(self.target.backup, **settings))
        self.target = replace(self.target, workload=workload)
        self.manager.keep_only([self.target])

    @property
    def status(self):
        (status,) = self.manager.statuses()
        return status

    async def back_up(self, content: str = "", history: str = "a1") -> str:
        """Return the ID of the new snapshot, or "" if the upload has failed."""
        if content:
            (self.volume / "file").write_text(content)
        copy = LocalCopy(folder=str(self.copy), history=history, revision=1)
        is_stored = await self.manager.upload(self.target, copy)
        await self.manager.maintain(self.target)
        return self.status.last.snapshot if is_stored else ""

    async def find(self, record=None):
        return await self.manager.find_restore(self.target, record)

    async def restore(self, snapshot_id: str) -> str:
        await self.manager.restore(self.target, snapshot_id, str(self.copy))
        return (self.volume / "file").read_text()

    def keep_caches(self, _deployments) -> None:
        """The test's folder has the cache."""

    @asynccontextmanager
    async def open(self, _slot, helper, _on_retry):
        (self.folder / "password").write_text(self.password)
        env = LOW_MEMORY_ENVIRONMENT | helper.env | {"TZ": "UTC", "PATH": os.defpath}
        env["RESTIC_PASSWORD_FILE"] = str(self.folder / "password")
        env["RESTIC_CACHE_DIR"] = str(self.folder / "cache")
        yield ResticCommands(lambda command: self._run(command, env), asyncio.Lock(), None)

    async def _run(self, command, env) -> ResticOutput:
        argv = (*self.prefix, restic.program("restic"), *command.arguments)
        stdout, stderr = self.folder / "stdout", self.folder / "stderr"
        with stdout.open("wb") as out, stderr.open("wb") as err:
            process = await asyncio.create_subprocess_exec(
                *argv, env=env, cwd=command.folder or None, stdout=out, stderr=err
            )
        code = None
        try:
            with suppress(TimeoutError):
                within = min(self.timeout, command.within or self.timeout)
                code = await asyncio.wait_for(process.wait(), within)
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        return ResticOutput(exit_code=code, stdout=stdout.read_text(), stderr=stderr.read_text())
