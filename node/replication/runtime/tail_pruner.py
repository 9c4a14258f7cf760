"""Removes tails, oldest first, while the volumes' disk is short of space.

A tail is a former primary's volume that has only the writes that a failover may lose.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress

from msgspec import Struct, field

from edge.errors import EdgeError
from edge.placement.volumes import all_named_volumes
from edge.util.text_utils import join_truncated
from node.containers.podman_api import run_in_thread
from node.desired.volume_inventory import VOLUME_USAGE_FILE
from node.disk.reserve import Reserve
from node.disk.rules import DiskStats, Space
from node.replication.engine.jobs import POINTS_FOLDER, DropSparesJob, Job
from node.replication.rules import tails
from node.replication.rules.tails import StoredTail
from node.replication.runtime.coordinator import DataCoordinator
from node.replication.runtime.podman_volumes import PodmanVolumes

CHECK_INTERVAL = 2.0
RETRY_DELAY = 30.0
"""Seconds between attempts that free too little, because each of them starts Podman."""
MIN_GAIN = tails.HEADROOM // 8
"""The bytes to free after a job has run out of space; the job does not know how many it needs."""


class TailPruner(Struct):
    """Removes tails. It never removes forks, or volumes kept by an operator or an older release."""

    coordinator: DataCoordinator
    volumes: PodmanVolumes
    on_removed: Callable[[], None]
    run_job: Callable[[str, Job], Awaitable[object]]
    is_watching: bool = False
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def watch(self) -> None:
        """Remove tails whenever workloads or syncs lack disk space, until no tail is left."""
        try:
            while self._stored_tails():
                has_room = await self.make_room()
                await asyncio.sleep(CHECK_INTERVAL if has_room else RETRY_DELAY)
        finally:
            self.is_watching = False

    async def make_room_after_failure(self) -> None:
        """Free some disk space after a job has run out of it, so that its retry can succeed."""
        with suppress(OSError, EdgeError):
            await self.make_room((await self._read_stats()).available.size + MIN_GAIN)

    async def make_room(self, free_bytes: int = 0) -> bool:
        """Remove tails until enough disk space is free; return whether that was achieved.

        Enough is the larger of ``free_bytes`` and `tails.space_to_keep`.
        """
        async with self._lock:
            try:
                if self._stored_tails() and not await self._has_room(free_bytes):
                    with suppress(EdgeError):  # a full disk must be freed even without the process
                        await self.run_job(POINTS_FOLDER, DropSparesJob())
                for tail in self._stored_tails():
                    is_begun = tail.status.id == self.coordinator.tail_log.removing
                    if is_begun or not await self._has_room(free_bytes):
                        await self._remove_if_unused(tail)
                    elif not self._has_unfinished_removal():
                        return True
                return await self._has_room(free_bytes)
            except (OSError, EdgeError) as error:
                text = f"cannot remove a tail to free disk space: {error}"
                self.coordinator.loop.agent.emit_event("failed", "replication", text)
                return False

    def _stored_tails(self) -> list[StoredTail]:
        return tails.find_tails(self.volumes.stored() or ())

    def _has_unfinished_removal(self) -> bool:
        return any(e.status.id == self.coordinator.tail_log.removing for e in self._stored_tails())

    async def _read_stats(self) -> DiskStats:
        return Reserve((await self.volumes.store_folder()).parent).read_stats()

    async def _has_room(self, free_bytes: int) -> bool:
        stats = await self._read_stats()
        needs = (tails.space_to_keep(stats.total), Space(free_bytes))
        count = sum(len(each.volumes) for each in self._stored_tails())
        return all(map(stats.available.covers, needs)) and count <= tails.MAX_TAIL_VOLUMES

    async def _remove_if_unused(self, tail: StoredTail) -> None:
        deployment = tail.status.deployment
        if self._is_needed(tail) or await self.volumes.has_users(deployment, tail.volumes):
            return
        await self.volumes.listing()  # an operator may have removed it, and its name may be reused
        if tail not in self._stored_tails() or self._is_needed(tail):
            return
        coordinator = self.coordinator
        log = coordinator.tail_log.with_tails(self._stored_tails())
        coordinator.save_tail_log(log.with_removal(tail.status.id))
        for name in tail.volumes:
            await self.volumes.remove_named(deployment, name)
        names = join_truncated([f"{deployment}/{each}" for each in tail.volumes])
        text = f"removed the oldest tail to free disk space: {names}"
        coordinator.loop.agent.emit_event("replication", deployment, text, cause="tail-removed")
        self.on_removed()
        await run_in_thread(os.sync)  # Btrfs frees the space only then
        await self.volumes.listing()

    def _is_needed(self, tail: StoredTail) -> bool:
        """Return whether a tail must be kept even though disk space is short.

        It is kept in any of these cases:

        * It is still being set aside.
        * An operator's command is working on its deployment.
        * A workload mounts it, or has mounted it.
        * It may be the only data left, because the primary is lost.
        """
        coordinator = self.coordinator
        agent = coordinator.loop.agent
        name = tail.status.deployment
        if any(each.startswith(f"{name}/") for each in coordinator.reserved):
            return True
        if coordinator.lacks_data(name):  # the tail may be all that is left
            return True
        revisions = (*agent.revisions.values(), *agent.ledger.site_revisions.values())
        used = {v for e in revisions if e.name == name for v in all_named_volumes(e.workloads)}
        statuses = agent.device.store.state.load(VOLUME_USAGE_FILE) or ()
        used.update(each.volume for each in statuses if each.deployment == name and each.slot)
        for history in (each.history for each in coordinator.records.values()):
            if history.divergence.tail and history.divergence.tail.id == tail.status.id:
                return True
            if history.replacement:
                used.update(history.replacement.sources.values())
        return not used.isdisjoint(tail.volumes)
