"""Handles ``reboot``: takes the device down like an upgrade, and asks the updater to reboot it.

The client repeats the call with the same ID until the device is back. One ID reboots only once,
even if the hub drops the replies, because the device stores it first. If the disk cannot store it,
the device reboots only when the client has confirmed that it will not ask for the reboot again.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import msgspec
from msgspec import Struct

from edge.errors import ConfigError, StoreError
from edge.remote.bodies import NO_UPDATER_PROBLEM, REBOOT_DEADLINE, RebootProgress, RebootRequest
from edge.util import files
from node.containers.probes import Prober
from node.device.state_files import RunFolder, StateFile, StateFolder
from node.failover.service import FailoverService
from node.reboot.coordinator import Coordinator
from node.remote.call import RemoteCall
from node.remote.stream import CallStream, run_in_background
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Request

POLL_INTERVAL = 2.0
RETRY_DELAY = 10.0
"""Seconds after a failed handover, so that the replicas settle."""
CONFIRMATION_TIMEOUT = 60.0
"""Seconds for the client to confirm a reboot that cannot be stored."""
UPDATER_TIMEOUT = 60.0
"""Seconds for the updater to take the request. A sick device may be slow to start it."""
SHUTDOWN_TIMEOUT = 180.0
"""Seconds for systemd to stop this daemon."""
RESET_TIMEOUT = 60.0
"""Seconds for systemd to reset the device. It first writes out the other disks' caches."""
UPDATER_BUSY = "an upgrade is being written to the disk"
REQUESTS_FILE = StateFile("reboot-requests.json", dict[str, bool], on_damage="ignore")
"""ID → whether the updater got it, oldest first. The run folder's copy has only this boot's IDs."""
MAX_REQUESTS = 16
"""Far more than the clients that may wait for one device at once."""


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
    try:
        await reboot.run()
    except (ConfigError, StoreError) as error:
        agent = failover.agent
        text = f"refused reboot of {call.operators}: {error}"
        agent.emit_event("refused", agent.device.name, text)
        call.context.require_report()
        raise


class Reboot(Struct):
    """The steps and the progress of one reboot call."""

    request: RebootRequest
    exchange: Exchange
    coordinator: Coordinator
    stream: CallStream
    is_updater_busy: Callable[[], bool]
    progress: RebootProgress = RebootProgress(state="waiting")

    async def run(self) -> None:
        """Start the reboot, or confirm it, and then report its progress."""
        if not self.exchange.has_updater():
            raise ConfigError(f"cannot reboot: {NO_UPDATER_PROBLEM}")
        is_known = self.is_requested or self.request.id in _load_requests(self._disk)
        if not (self.request.has_started or is_known):
            async with run_in_background(self.send_periodically()):
                await self.go_down()
        if self._is_unconfirmed:
            if not self.request.has_started:
                await self._send(RebootProgress(state="rebooting"))
                return  # the client calls again, from now on with `has_started`
            self._ask_updater()
        await self.follow()

    @property
    def is_requested(self) -> bool:
        """Return whether this request has prepared the device for a reboot since the last boot."""
        return self.request.id in _load_requests(self._tmpfs)

    @property
    def _is_newest(self) -> bool:
        return self.request.id == next(reversed(_load_requests(self._tmpfs)), "")

    @property
    def _is_unconfirmed(self) -> bool:
        """Return whether the device is ready to reboot, but awaits the client's confirmation."""
        is_waiting = self._is_newest and self.coordinator.is_down
        return is_waiting and not _load_requests(self._tmpfs)[self.request.id]

    @property
    def _disk(self) -> StateFolder:
        return StateFolder(self.exchange.settings.state)

    @property
    def _tmpfs(self) -> RunFolder:
        return RunFolder(self.exchange.settings.run)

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
            if record and record.is_checking_health and not self.coordinator.has_failed_disk:
                raise ConfigError("cannot reboot during an upgrade; see edgectl upgrade status")
            blocker = await self.coordinator.find_blocker(reboots=True)
            delay = POLL_INTERVAL
            if self._is_writing_upgrade:
                blocker = UPDATER_BUSY
            if not blocker:
                self.progress = RebootProgress(state="preparing")
                blocker = await self.coordinator.begin(reboots=True, seconds=REBOOT_DEADLINE)
                delay = RETRY_DELAY
            if not blocker and self._is_writing_upgrade:  # a download ended during the handover
                self.coordinator.end()
                blocker = UPDATER_BUSY
            if not blocker:
                break
            self.progress = RebootProgress(state="waiting", reason=blocker)
            await asyncio.sleep(delay)
        with self._ending_downtime_on_error():
            _save_request(self._tmpfs, self.request.id, is_submitted=False)
        try:
            _save_request(self._disk, self.request.id, is_submitted=True)
        except StoreError:
            asyncio.get_running_loop().call_later(CONFIRMATION_TIMEOUT, self._cancel_unconfirmed)
        else:
            self._ask_updater()

    @property
    def _is_writing_upgrade(self) -> bool:
        return self.is_updater_busy() and not self.coordinator.has_failed_disk

    def _ask_updater(self) -> None:
        with self._ending_downtime_on_error():
            _save_request(self._tmpfs, self.request.id, is_submitted=True)
            self.exchange.write_request(Request(id=self.request.id, action="reboot"))
        # Timers, because the call may end before the daemon does.
        loop = asyncio.get_running_loop()
        loop.call_later(UPDATER_TIMEOUT, self._handle_timeout, False)  # noqa: FBT003
        loop.call_later(SHUTDOWN_TIMEOUT, self._handle_timeout, True)  # noqa: FBT003

    @contextmanager
    def _ending_downtime_on_error(self) -> Iterator[None]:
        try:
            yield
        except StoreError:
            self.coordinator.end()
            raise

    def _cancel_unconfirmed(self) -> None:
        if self._is_unconfirmed:
            self.coordinator.end()

    def _handle_timeout(self, even_if_taken: bool) -> None:
        """Cancel a reboot that has not happened in time, or force it if the disk has failed.

        Two timers call this. The first acts only if the updater has not picked up the reboot
        request. The second passes ``even_if_taken``, and acts even if it has.
        """
        if not (self._is_newest and (even_if_taken or self.exchange.request_file.exists())):
            return
        if not even_if_taken:
            with suppress(StoreError):
                files.remove(self.exchange.request_file)
        if self.coordinator.has_failed_disk and self.coordinator.is_down:
            with suppress(StoreError):
                files.write_without_fsync(str(self.exchange.reset_file), b"")
                asyncio.get_running_loop().call_later(RESET_TIMEOUT, self._cancel_reset)
                return
        self.coordinator.end()

    def _cancel_reset(self) -> None:
        with suppress(StoreError):
            files.remove(self.exchange.reset_file)
        self.coordinator.end()

    async def follow(self) -> None:
        """Report the shutdown, or after the boot the recovery of the replicas."""
        coordinator = self.coordinator
        is_old_boot = self.is_requested
        while coordinator.is_down or (not is_old_boot and coordinator.is_recovering):
            await self._send(RebootProgress(state="rebooting" if is_old_boot else "recovering"))
            await asyncio.sleep(POLL_INTERVAL / 4)
        if is_old_boot:
            raise ConfigError(f"cannot reboot: {self._describe_failure()}")
        reason = problem.summary if (problem := coordinator.sickness) else ""
        unhealthy = coordinator.site.unhealthy_replicas()
        await self._send(RebootProgress(state="back", reason=reason, replicas=unhealthy))

    def _describe_failure(self) -> str:
        if _load_requests(self._tmpfs).get(self.request.id) is False:
            return "the request was not confirmed in time; try again"
        record = self.exchange.read_record()
        error = record.error if record and record.request == self.request.id else ""
        problem = error or "the updater is busy or does not work"
        return f"{problem}; see edgectl logs --system --unit edge-upgrade"

    async def _send(self, progress: RebootProgress) -> None:
        await self.stream.send(msgspec.json.encode(progress) + b"\n")


def _load_requests(folder: StateFolder) -> dict[str, bool]:
    return folder.load(REQUESTS_FILE) or {}


def _save_request(folder: StateFolder, request: str, *, is_submitted: bool) -> None:
    requests = _load_requests(folder) | {request: is_submitted}
    folder.save(REQUESTS_FILE, dict(list(requests.items())[-MAX_REQUESTS:]))
