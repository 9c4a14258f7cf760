"""The daemon's real probes of its disk and its tunnels, on a simulated machine."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from edge.model.sickness import Cause
from edge.tools.sim.device.context import DaemonContext
from edge.tools.sim.device.disk import FAKE_PATH
from edge.tools.sim.device.mesh import CLOCK_TOLERANCE, SimMesh
from node.desired.agent import Agent
from node.disk.probe import PROBE_INTERVAL, DiskProber
from node.network import peers, wireguard
from node.network.monitor import CHECK_INTERVAL, NetworkMonitor

TUNNEL_PORT = 8446


class SimDiskProber(DiskProber, kw_only=True):
    """Probes the simulated disk, independently of the main thread as the real prober does."""

    context: DaemonContext
    mesh: SimMesh

    def start(self) -> None:
        self.monitor.request_disk_check = self._check_now
        self.mesh.in_thread(0.0, self._begin_probe)

    def _check_now(self) -> None:
        self._write_at = 0.0
        if self.context.sickness.can_write:  # the next periodic probe notices a fault
            self.probe()

    def _begin_probe(self) -> None:
        sickness = self.context.sickness
        if not sickness.can_write:
            sickness.record_failure()
        if sickness.is_disk_hung:
            self.monitor.note(Cause.HUNG_DISK, self.clock())
            sickness.when_disk_responds(self.start)
            return
        self.probe()
        disk = self.context.disk
        self.monitor.is_store_full = disk.is_full or disk.has_only_root_blocks
        self.mesh.in_thread(_until_next(PROBE_INTERVAL, self.clock()), self._begin_probe)

    def _probe(self, folder: Path, is_write_due: bool) -> Cause | None:  # noqa: ARG002 - one disk
        return Cause.READ_ONLY_DISK if self.context.sickness.is_read_only else None


class SimNetworkMonitor(NetworkMonitor, kw_only=True):
    """A network monitor that checks only the simulated tunnels."""

    probe: Callable[[str], bool]

    async def run(self) -> None:
        while True:
            await asyncio.sleep(_until_next(CHECK_INTERVAL, self.clock()))
            if self.clock() >= self._probe_at:
                await self._check_tunnels()

    async def _probe_tunnel(self, source: str, target: str) -> bool:  # noqa: ARG002 - one address
        numbers = peers.device_subnet_numbers(self.agent.ledger.plan)
        devices = (k for k, number in numbers.items() if peers.device_address(number) == target)
        if self.probe(next(devices, "")):
            return True
        await asyncio.sleep(wireguard.PROBE_TIMEOUT)
        return False


def create_disk_prober(context: DaemonContext, agent: Agent, mesh: SimMesh) -> SimDiskProber:
    return SimDiskProber(
        monitor=agent.sickness,
        folders=lambda: [FAKE_PATH],
        clock=lambda: mesh.now,
        context=context,
        mesh=mesh,
    )


def create_network_monitor(
    probe: Callable[[str], bool], agent: Agent, mesh: SimMesh
) -> SimNetworkMonitor:
    def probe_addresses() -> tuple[str, tuple[str, ...]]:
        numbers = peers.device_subnet_numbers(agent.ledger.plan)
        return "", peers.tunnel_probe_targets(numbers, mesh.view)

    overlay = SimpleNamespace(probe_addresses=probe_addresses, tunnel_port=TUNNEL_PORT)
    unused: Any = None
    return SimNetworkMonitor(
        agent=agent,
        veths=unused,
        overlay=cast("Any", overlay),
        mesh=cast("Any", mesh),
        relay_budget=unused,
        relayed_bytes=unused,
        clock=lambda: mesh.now,
        request_refresh=unused,
        request_replan=unused,
        list_written_files=unused,
        probe=probe,
    )


def _until_next(interval: float, now: float) -> float:
    """Return the seconds until the next multiple of an interval, which is never now."""
    remaining = interval - now % interval
    return remaining if remaining > CLOCK_TOLERANCE else remaining + interval
