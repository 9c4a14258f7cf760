"""What needs another look: the hub's loops wait here, and nothing is lost or queued.

Level-triggered: asking twice is asking once. Whoever looks takes all that was asked for
until then, and looks at the state itself.
"""

import asyncio
from collections.abc import Iterator

from msgspec import Struct, field
from msgspec.structs import replace

from edge.api.broker import BrokerChecks


class Due(Struct, frozen=True, kw_only=True):
    """What to publish: for these nodes, and for everyone."""

    nodes: tuple[str, ...] = ()
    """In the order of names."""
    unsure: frozenset[str] = frozenset()
    """Those whose topics may hold something else than was published."""
    connected: frozenset[str] = frozenset()
    """Those that connected anew: what was sent to them before may be lost."""
    is_fleet_due: bool = False

    def parts(self, size: int) -> Iterator["Due"]:
        """Yield this in parts of so many nodes; what is for everyone comes first."""
        yield replace(self, nodes=self.nodes[:size])
        for begin in range(size, len(self.nodes), size):
            nodes = self.nodes[begin : begin + size]
            yield Due(nodes=nodes)


class Agenda(Struct):
    """One event for each loop; ``to_admit`` is about who may connect."""

    nodes: set[str] = field(default_factory=set)
    unsure: set[str] = field(default_factory=set)
    connected: set[str] = field(default_factory=set)
    is_fleet_due: bool = False
    intruders: set[str] = field(default_factory=set)
    """Revoked devices that were heard all the same."""
    to_publish: asyncio.Event = field(default_factory=asyncio.Event)
    to_decide: asyncio.Event = field(default_factory=asyncio.Event)
    to_admit: asyncio.Event = field(default_factory=asyncio.Event)
    to_certify: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when root said something new: perhaps where this hub is."""
    is_deploying: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when an operator begins a deploy, before there is anything to take in."""
    fleet_told: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once the broker took, or refused, the newest of what every node reads."""
    has_examiner: bool = False
    to_examine: asyncio.Event = field(default_factory=asyncio.Event)
    examining: list[asyncio.Future[BrokerChecks]] = field(default_factory=list)
    """Those who wait to hear what the broker can do."""

    def publish(self, *nodes: str) -> None:
        """Look at what these nodes should find at the broker."""
        self.nodes.update(nodes)
        if nodes:
            self.to_publish.set()

    def publish_again(self, *nodes: str) -> None:
        """Look again, and trust nothing that was published for these nodes before."""
        self.unsure.update(nodes)
        self.publish(*nodes)

    def publish_to_connected(self, node: str) -> None:
        """Look again, and send again what the broker did not keep for this node."""
        self.connected.add(node)
        self.publish(node)

    def publish_fleet(self) -> None:
        """Look at what every node reads."""
        self.is_fleet_due = True
        self.fleet_told.clear()
        self.to_publish.set()

    def published(self, due: Due) -> None:
        """Note that the broker was given what was due."""
        if due.is_fleet_due and not self.is_fleet_due:
            self.fleet_told.set()

    def intruded(self, node: str) -> None:
        """Look at the door: a revoked device came back, or never left."""
        self.intruders.add(node)
        self.to_admit.set()

    async def examine(self) -> BrokerChecks:
        """Have the broker tried, and return what was found."""
        self.examining.append(asyncio.get_running_loop().create_future())
        self.to_examine.set()
        return await self.examining[-1]

    def examined(self, found: BrokerChecks) -> None:
        """Answer all who wait for that."""
        waiting, self.examining = self.examining, []
        self.to_examine.clear()
        for each in waiting:
            if not each.done():
                each.set_result(found)

    def take(self) -> Due:
        """Return what is due for publishing, and forget it."""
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
    """Wakes whoever long-polls; no change is missed, an idle wake is harmless."""

    def __init__(self) -> None:
        self._next = asyncio.Event()

    def notify(self) -> None:
        """Wake everyone who waits now."""
        self._next.set()
        self._next = asyncio.Event()

    def latest(self) -> asyncio.Event:
        """Return what the next change will set; take it before looking."""
        return self._next
