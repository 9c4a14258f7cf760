"""Handles ``reboot``: takes the device down like an upgrade, and asks the updater to reboot it.

The client repeats the call with the same ID until the device is back. One ID reboots only once.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

import msgspec
from msgspec import Struct

from edge.errors import ConfigError, StoreError
from edge.remote.bodies import REBOOT_DEADLINE, RebootProgress, RebootRequest
from edge.util import files
from node.containers.probes import Prober
from node.failover.service import FailoverService
from node.reboot.coordinator import Coordinator
from node.remote.call import RemoteCall
from node.remote.stream import CallStream, run_in_background
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Request

POLL_INTERVAL = 2.0
RETRY_DELAY = 10.0
"""Seconds after a failed handover, so that the replicas settle."""
UPDATER_TIMEOUT = 30.0
"""Seconds for the updater to take the request."""
SHUTDOWN_TIMEOUT = 180.0
"""Seconds for systemd to stop this daemon."""
UPDATER_BUSY = "an upgrade is being written to the disk"


async def serve(
    call: RemoteCall,
    stream: CallStream,
    failover: FailoverService,
    prober: Prober,
    is_updater_busy: Callable[[], bool],
) -> None:
    """Send a line of progress every few seconds, until the device goes down or has recovered."""
    request = call.decode_body(RebootRequest)
    exchange = Exchange(failover.settings)
    coordinator = Coordinator(
        failover=failover,
        prober=prober,
        purpose="reboot",
        request=request.id,
        is_forced=request.now,
    )
    reboot = Reboot(request, exchange, coordinator, stream, is_updater_busy)
    record = exchange.read_record()
    if record is None:
        advice = "upgrade its edge-node package or its image, and see journalctl -u edge-upgrade"
        raise ConfigError(f"cannot reboot: the device has no updater; {advice}")
    if not (request.has_started or record.request == request.id or reboot.is_requested):
        async with run_in_background(reboot.send_periodically()):
            await reboot.go_down()
    await reboot.follow()


class Reboot(Struct):
    """The steps and the progress of one reboot call."""

    request: RebootRequest
    exchange: Exchange
    coordinator: Coordinator
    stream: CallStream
    is_updater_busy: Callable[[], bool]
    progress: RebootProgress = RebootProgress(state="waiting")

    @property
    def is_requested(self) -> bool:
        """Return whether the updater got this request since the last boot."""
        return files.read_small_file_or_empty(self._marker) == self.request.id

    @property
    def _marker(self) -> str:
        return f"{self.exchange.settings.run}/reboot-requested"

    async def send_periodically(self) -> None:
        """Send the progress until cancelled."""
        while True:
            await self._send(self.progress)
            await asyncio.sleep(POLL_INTERVAL)

    async def go_down(self) -> None:
        """Wait until the device may go, prepare it, and leave the request."""
        while True:
            if self.is_requested:  # by an earlier call, whose connection broke
                return
            record = self.exchange.read_record()
            if record and record.is_checking_health:
                raise ConfigError("cannot reboot during an upgrade; see edgectl upgrade status")
            blocker = await self.coordinator.find_blocker(reboots=True)
            delay = POLL_INTERVAL
            if self.is_updater_busy():
                blocker = UPDATER_BUSY
            if not blocker:
                self.progress = RebootProgress(state="preparing")
                blocker = await self.coordinator.begin(reboots=True, seconds=REBOOT_DEADLINE)
                delay = RETRY_DELAY
            if not blocker and self.is_updater_busy():  # a download ended during the handover
                self.coordinator.end()
                blocker = UPDATER_BUSY
            if not blocker:
                break
            self.progress = RebootProgress(state="waiting", reason=blocker)
            await asyncio.sleep(delay)
        try:
            files.write_without_fsync(self._marker, self.request.id.encode())
            self.exchange.write_request(Request(id=self.request.id, action="reboot"))
        except StoreError:
            self.coordinator.end()
            raise
        # Timers, because the call may end before the daemon does.
        loop = asyncio.get_running_loop()
        loop.call_later(UPDATER_TIMEOUT, self._cancel, False)  # noqa: FBT003
        loop.call_later(SHUTDOWN_TIMEOUT, self._cancel, True)  # noqa: FBT003

    def _cancel(self, even_if_taken: bool) -> None:
        """Start the replicas again if the reboot does not happen."""
        if self.is_requested and (even_if_taken or self.exchange.request_file.exists()):
            if not even_if_taken:
                with suppress(StoreError):
                    files.remove(self.exchange.request_file)
            self.coordinator.end()

    async def follow(self) -> None:
        """Report the shutdown, or after the boot the recovery of the replicas."""
        is_old_boot = self.is_requested
        while self.coordinator.is_down:
            await self._send(RebootProgress(state="rebooting" if is_old_boot else "recovering"))
            await asyncio.sleep(POLL_INTERVAL / 4)
        if is_old_boot:
            record = self.exchange.read_record()
            error = record.error if record and record.request == self.request.id else ""
            advice = "see edgectl logs --system --unit edge-upgrade"
            problem = error or "the updater is busy or does not work"
            raise ConfigError(f"cannot reboot: {problem}; {advice}")
        unhealthy = self.coordinator.site.unhealthy_replicas()
        await self._send(RebootProgress(state="back", replicas=unhealthy))

    async def _send(self, progress: RebootProgress) -> None:
        await self.stream.send(msgspec.json.encode(progress) + b"\n")
