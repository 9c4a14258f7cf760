"""Fails an upload whose files a move, a failover or a promotion could leave behind.

A move stops only the workload before its last sync, and Podman can still write for an upload after
that. So an upload succeeds only if no handover has begun when its files are in place. Every later
handover includes them. None can end unnoticed, because a volume is not replaced or removed while
the upload's container mounts it.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from msgspec import Struct

from edge.errors import ConfigError
from edge.remote.bodies import VolumeRequest
from node.remote import call as calls
from node.remote.call import HandlerContext
from node.remote.stream import run_in_background

CHECK_INTERVAL = 0.25
"""Seconds between checks during a transfer, and so about the longest that it delays a move."""


class UploadGuard(Struct, frozen=True):
    """Watches the target of one upload."""

    title: str
    """The target's name, for the error message."""
    has_handover: Callable[[], bool]

    def check(self) -> None:
        """Raise if the target is being handed over, or has left this device."""
        if self.has_handover():
            problem = f"cannot copy to {self.title} during a move, failover or promotion"
            advice = "repeat the command when that has finished; see `edgectl ps`"
            raise ConfigError(f"{problem}: the files may be missing or incomplete; {advice}")

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[None]:
        """Abort the upload if a handover begins, so that the handover need not wait for it."""
        self.check()
        async with run_in_background(self._keep_checking()):
            yield
        self.check()

    async def _keep_checking(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL)
            self.check()


def guard_volume(context: HandlerContext, volume: VolumeRequest) -> UploadGuard:
    """Return the guard for an upload into a volume that starts now."""
    was_used = bool(calls.replicas_using_volume(context, volume))

    def has_handover() -> bool:
        if was_used and not calls.replicas_using_volume(context, volume):
            return True
        return context.has_copies() and context.copies().is_handing_over_volume(volume)

    return UploadGuard(volume.title, has_handover)


def guard_replica(context: HandlerContext, slot: str) -> UploadGuard:
    """Return the guard for an upload into a replica's container that starts now."""
    was_assigned = slot in context.agent.assigned

    def has_handover() -> bool:
        if was_assigned and slot not in context.agent.assigned:
            return True
        return context.has_copies() and context.copies().is_handing_over_replica(slot)

    return UploadGuard(slot, has_handover)
