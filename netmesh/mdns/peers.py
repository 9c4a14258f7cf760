"""Neighbour discovery by mDNS, for devices whose address is not otherwise known.

Results are only addresses to try; the mesh's encryption establishes the identity.

* While a device misses a peer, a subprocess queries and responds. Otherwise there is no
  such process, no zeroconf and no open port 5353. That is enough, because being missing
  is mutual: a new device misses all others, and they all miss it.
* A peer that stays missing is searched for periodically. The first search lasts longer
  than any pause, so it overlaps with a search by every other device.
* The output of `netmesh.mdns.browser` is treated as untrusted.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from random import Random

from msgspec import Struct

from edge.util import workers
from edge.util.workers import Worker
from netmesh import addresses
from netmesh.mdns import discovery
from netmesh.view import Address, MeshView

BROWSER_COMMAND = workers.python_command("netmesh.mdns.browser")
FIRST_SEARCH_DURATION = 330.0  # seconds; longer than a later search and its pause
SEARCH_DURATION = 20.0  # seconds
SEARCH_PAUSE_RANGE = (180.0, 300.0)  # seconds
SEARCH_START_DELAY = 2.0  # seconds; known addresses are tried first
POLL_INTERVAL = 1.0  # seconds, while a peer is missing
RESTART_DELAY = 10.0  # seconds before restarting a subprocess that exited
EXIT_TIMEOUT = 2.0  # seconds for it to unregister and exit
BROWSER_OUTPUT_LINES_MAX = 10_000  # per search; a process that prints more is presumed compromised
BROWSER_LINE_BYTES_MAX = 128  # bytes
PORT_MAX = 65535


class MdnsSearchSchedule(Struct, kw_only=True):
    """Decides when to search by mDNS; ``now`` is CLOCK_BOOTTIME."""

    rng: Random
    missing: frozenset[str] = frozenset()
    _until: float = float("-inf")
    _again: float = float("inf")

    def is_due(self, missing: frozenset[str], now: float) -> bool:
        """Return whether to search now for these missing devices."""
        if missing - self.missing:
            self._start_search(now + FIRST_SEARCH_DURATION)
        elif now >= self._again:
            self._start_search(now + SEARCH_DURATION)
        self.missing = missing
        return bool(missing) and now < self._until

    def _start_search(self, until: float) -> None:
        self._until = until
        self._again = until + self.rng.uniform(*SEARCH_PAUSE_RANGE)


def undiscovered_devices(view: MeshView, after: float = SEARCH_START_DELAY) -> frozenset[str]:
    """Return the peers that have been dead or never seen for at least ``after`` seconds."""
    missing = (each for each in view.peers.values() if each.state in {"unknown", "dead"})
    return frozenset(each.device for each in missing if view.at - each.since >= after)


def parse_discovered_peer_line(line: bytes) -> tuple[str, Address] | None:
    """Parse a ``device address port`` line; return None if it is invalid."""
    fields = line.decode("ascii", "replace").split()
    if len(fields) != 3 or not fields[2].isdigit():  # noqa: PLR2004 - device address port
        return None
    device = fields[0]
    address = fields[1]
    port = int(fields[2][:6])
    is_valid = addresses.is_usable_by_peers(address) and 0 < port <= PORT_MAX
    return (device, (address, port)) if is_valid else None


class PeerDiscovery(Struct, kw_only=True):
    """Runs the mDNS browser subprocess, and passes its results to the mesh."""

    fleet: str
    device: str
    port: int
    view: Callable[[], MeshView]
    changed: asyncio.Event
    """Set whenever the mesh view changes."""
    hint: Callable[[str, Address], None]
    schedule: MdnsSearchSchedule

    async def run(self) -> None:
        """Search whenever a search is due, until cancelled."""
        while True:
            self.changed.clear()
            if not undiscovered_devices(self.view(), after=0.0):
                await self.changed.wait()  # no peer is missing
            await asyncio.sleep(POLL_INTERVAL)
            if self._is_due():
                await self._search()
                await asyncio.sleep(RESTART_DELAY if self._is_due() else 0)

    def _is_due(self) -> bool:
        view = self.view()
        return self.schedule.is_due(undiscovered_devices(view), view.at)

    async def _search(self) -> None:
        try:
            worker = await Worker.start(
                (*BROWSER_COMMAND, self.fleet, self.device, str(self.port)),
                environment={"PYTHONPATH": discovery.subprocess_pythonpath()},
                stderr=asyncio.subprocess.DEVNULL,
                line_max_bytes=BROWSER_LINE_BYTES_MAX,
                exit_timeout=EXIT_TIMEOUT,
            )
        except OSError:  # out of memory or processes: try again later
            return
        async with worker:
            await self._exchange(worker)

    async def _exchange(self, worker: Worker) -> None:
        """Send the missing peers' IDs to the mDNS subprocess, and read the addresses it finds."""
        async with asyncio.TaskGroup() as group:
            reader = group.create_task(self._read_results(worker))
            sent: frozenset[str] = frozenset()
            while self._is_due() and not reader.done():
                if sent != self.schedule.missing:
                    sent = self.schedule.missing
                    worker.stdin.write(f"{' '.join(sorted(sent))}\n".encode())
                await asyncio.sleep(POLL_INTERVAL)
            reader.cancel()

    async def _read_results(self, worker: Worker) -> None:
        with suppress(ValueError, OSError):  # a line too long, a broken pipe
            for _ in range(BROWSER_OUTPUT_LINES_MAX):
                line = await worker.stdout.readline()
                if not line:
                    return
                result = parse_discovered_peer_line(line)
                if result is not None and result[0] in self.schedule.missing:
                    self.hint(*result)
