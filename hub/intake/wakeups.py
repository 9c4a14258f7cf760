"""The work queue and wake-up events that the hub's loops wait on.

It is level-triggered: requesting work twice is the same as requesting it once. A loop
takes all pending work and then reads the current state itself.
"""

import asyncio
from collections.abc import Iterator

from msgspec import Struct, field
from msgspec.structs import replace

from edge.api.broker import BrokerChecks


class Due(Struct, frozen=True, kw_only=True):
    """The devices, and possibly the fleet-wide topics, that are due for publishing."""

    nodes: tuple[str, ...] = ()
    """Sorted by name."""
    unsure: frozenset[str] = frozenset()
    """Devices whose topics may differ from what the hub published."""
    connected: frozenset[str] = frozenset()
    """Devices that reconnected, and so may have lost earlier messages."""
    is_fleet_due: bool = False

    def parts(self, size: int) -> Iterator["Due"]:
        """Yield batches of ``size`` devices; the first has the fleet-wide topics."""
        yield replace(self, nodes=self.nodes[:size])
        for start in range(size, len(self.nodes), size):
            nodes = self.nodes[start : start + size]
            yield Due(nodes=nodes)


class Agenda(Struct):
    """Pending work for the hub's loops, with one wake-up event per loop."""

    nodes: set[str] = field(default_factory=set)
    unsure: set[str] = field(default_factory=set)
    connected: set[str] = field(default_factory=set)
    is_fleet_due: bool = False
    intruders: set[str] = field(default_factory=set)
    """Revoked devices that are still sending messages."""
    to_publish: asyncio.Event = field(default_factory=asyncio.Event)
    to_decide: asyncio.Event = field(default_factory=asyncio.Event)
    to_admit: asyncio.Event = field(default_factory=asyncio.Event)
    to_certify: asyncio.Event = field(default_factory=asyncio.Event)
    """Set by a new trust document, which may list new addresses for this hub."""
    is_deploying: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when an operator starts a deploy, before any document arrives."""
    fleet_told: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once the broker has accepted or refused the latest fleet-wide messages."""
    has_examiner: bool = False
    to_examine: asyncio.Event = field(default_factory=asyncio.Event)
    examining: list[asyncio.Future[BrokerChecks]] = field(default_factory=list)
    """Requests that are waiting for the results of the broker checks."""

    def publish(self, *nodes: str) -> None:
        """Queue these devices' retained messages for reconciliation."""
        self.nodes.update(nodes)
        if nodes:
            self.to_publish.set()

    def publish_again(self, *nodes: str) -> None:
        """Queue these devices, ignoring what was published for them before."""
        self.unsure.update(nodes)
        self.publish(*nodes)

    def publish_to_connected(self, node: str) -> None:
        """Queue a reconnected device, resending what the broker did not retain."""
        self.connected.add(node)
        self.publish(node)

    def publish_fleet(self) -> None:
        """Queue the fleet-wide messages."""
        self.is_fleet_due = True
        self.fleet_told.clear()
        self.to_publish.set()

    def published(self, due: Due) -> None:
        """Record that a batch was sent to the broker."""
        if due.is_fleet_due and not self.is_fleet_due:
            self.fleet_told.set()

    def intruded(self, node: str) -> None:
        """Queue the eviction of a revoked device that is still connected."""
        self.intruders.add(node)
        self.to_admit.set()

    async def examine(self) -> BrokerChecks:
        """Run the broker checks and return their results."""
        self.examining.append(asyncio.get_running_loop().create_future())
        self.to_examine.set()
        return await self.examining[-1]

    def examined(self, results: BrokerChecks) -> None:
        """Deliver the results of the broker checks to all waiting requests."""
        waiting, self.examining = self.examining, []
        self.to_examine.clear()
        for waiter in waiting:
            if not waiter.done():
                waiter.set_result(results)

    def take(self) -> Due:
        """Remove and return everything that is due for publishing."""
        due = Due(
            nodes=tuple(sorted(self.nodes)),
            unsure=frozenset(self.unsure),
            connected=frozenset(self.connected),
            is_fleet_due=self.is_fleet_due,
        )
        self.nodes, self.unsure, self.connected = set(), set(), set()
        self.is_fleet_due = False
        self.to_publish.clear()
        return due


class Changes:
    """Wakes long polls. No change is missed, and a spurious wake-up is harmless."""

    def __init__(self) -> None:
        self._next = asyncio.Event()

    def notify(self) -> None:
        """Wake all current waiters."""
        self._next.set()
        self._next = asyncio.Event()

    def latest(self) -> asyncio.Event:
        """Return the event that the next change sets; get it before reading state."""
        return self._next
