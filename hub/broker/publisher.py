"""Keep the broker's retained messages as they should be.

The broker is a lossy cache. What it took is remembered while the connection lasts and
forgotten with it: on every new connection all of it is published again, so a broker
whose database was deleted is whole again as soon as it is reachable.

Another's broker is trusted with less: a machine of a cluster may lack what the others
keep, and a full queue drops messages. A device that connects there, or does not answer
(`hub.broker.roll_call`), is sent all that it reads.
"""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Protocol

from edge import __version__, topics
from edge.documents import schemas
from edge.mqtt.events import Delivery
from edge.names import FleetName, NodeName
from hub.broker import messages, site_messages
from hub.broker.roll_call import RollCall
from hub.broker.site_messages import Library
from hub.fleet import devices, retained
from hub.fleet.devices import Standing
from hub.fleet.retained import Action, Clear, Publish, Wanted
from hub.intake.wakeups import Due
from hub.intake.writer import Desk
from hub.integrations import home_assistant
from hub.rollouts import health_reports
from hub.store import recovery
from hub.store.state import State

NODES_AT_ONCE = 200
"""Devices whose messages are made and sent together. After a start all are due: for
3,000 of them at once the hub took 90 MB more, and kept it."""
WORK = frozenset({"desired", "secrets", "plan"})
LOOK_EVERY = 5.0  # seconds between looks at who has not answered


class Outlet(Protocol):
    """Where messages go: `edge.mqtt.client.Broker` is one."""

    async def publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> Delivery:
        """Publish and return what became of it."""


class Publisher:
    """The loop that publishes what `hub.intake.wakeups` says is due."""

    def __init__(self, desk: Desk, outlet: Outlet, *, is_own: bool = True) -> None:
        """``is_own`` says that the broker is the hub's own Mosquitto."""
        self.published: dict[str, tuple[str, ...]] = {}
        """Topic → digests of what was given there; absent is unknown."""
        self._passed: set[str] = set()
        """Topics of which the broker kept only the end."""
        self._desk = desk
        self._outlet = outlet
        self._is_own = is_own
        self._roll = RollCall()
        self._schema = schemas.FIRST
        """What all devices read, as the fleet was told last."""

    def start_over(self) -> None:
        """Publish everything again: the broker may have lost it all."""
        self.published.clear()
        self._desk.agenda.publish(*self._desk.state.ledger.names)
        self._desk.agenda.publish_fleet()

    async def run(self) -> None:
        """Publish what is due until cancelled."""
        while True:
            await self._desk.agenda.to_publish.wait()
            await self.publish_due()

    async def repeat(self) -> None:
        """Publish again for devices that do not answer, until cancelled."""
        while not self._is_own:
            await asyncio.sleep(LOOK_EVERY)
            state, now = self._desk.state, self._desk.clock()
            for node in self._roll.overdue(state.ledger.names, state.signals, now):
                self._desk.agenda.publish_to_connected(node)

    async def publish_due(self) -> None:
        """Publish what is due now."""
        due = self._desk.agenda.take()
        for part in due.parts(NODES_AT_ONCE):
            async with self._desk.settled() as state:
                fleet, now = FleetName(state.ledger.fleet), self._desk.clock()
                self._forget(fleet, part)
                wanted = wishes(state, part, now)
                if part.is_fleet_due:
                    alerts = self._desk.alerts
                    wanted += messages.for_dashboards(fleet, alerts, now)
                wanted += tuple(self._for_home_assistant(state, part))
                actions = retained.plan(wanted, self.published)
                ahead = self._for_latecomers(state, part, due.connected)
                self._roll.ask(self._answering(fleet, actions), now)
            await asyncio.gather(*(self._pass(*each) for each in ahead))
            await asyncio.gather(*(self._perform(action) for action in actions))
        self._desk.agenda.published(due)

    def _for_latecomers(
        self, state: State, part: Due, connected: frozenset[str]
    ) -> list[tuple[str, bytes]]:
        """Return what those who connected may not have found at the fleet's topics."""
        if self._is_own:
            return []
        if part.is_fleet_due:
            self._schema = devices.common_schema(state.ledger, state.heard)
        fleet = FleetName(state.ledger.fleet)
        return [
            each
            for node in map(NodeName, part.nodes)
            if node in connected
            for each in messages.for_latecomer(fleet, node, state.shelf, self._schema)
        ]

    def _answering(self, fleet: FleetName, sent: Iterable[Action]) -> Iterator[str]:
        """Yield the devices whose answer to these messages is worth waiting for."""
        for action in () if self._is_own else sent:
            node, leaf = topics.parse_node(fleet, action.topic) or ("", "")
            if leaf == "wanted" or (leaf in WORK and isinstance(action, Publish)):
                yield node

    def _for_home_assistant(self, state: State, due: Due) -> Iterator[Wanted]:
        """Yield what others read of the devices that are due."""
        nodes = due.nodes if home_assistant.is_known(state.ledger) else ()
        for name in nodes:
            now, figures = self._desk.clock(), self._desk.history.latest(name)
            node = devices.standing_of(state.ledger, state.signals, name, now)
            if node is not None:
                yield from home_assistant.wanted(
                    state.ledger, node, figures, __version__
                )

    def _forget(self, name: FleetName, due: Due) -> None:
        unsure = due.unsure if self._is_own else due.unsure | due.connected
        for each in map(NodeName, unsure):
            for topic in (*messages.kept_for(name, each), topics.versions(name, each)):
                self.published.pop(topic, None)
        for node in due.connected:
            topic = topics.plan(name, NodeName(node))
            if topic in self._passed:
                self.published.pop(topic, None)

    async def _perform(self, action: Action) -> None:
        self._passed.discard(action.topic)
        match action:
            case Publish():
                payload = action.payload
                if not action.is_whole:
                    self._passed.add(action.topic)
                for part in action.passing:
                    if await self._pass(action.topic, part) is Delivery.OFFLINE:
                        self.published.pop(action.topic, None)
                        return
            case Clear():
                payload = b""
        delivery = await self._outlet.publish(action.topic, payload, retain=True)
        self._count(action.topic, payload)
        if delivery is Delivery.OFFLINE:
            self.published.pop(action.topic, None)
            return
        self.published[action.topic] = action.leaves
        if delivery is Delivery.REFUSED:
            # Trying again changes nothing; the next connection does.
            problem = f"cannot publish {len(payload)} bytes: the broker refuses them"
            self._desk.tell("unpublished", action.topic, problem)

    async def _pass(self, topic: str, payload: bytes) -> Delivery:
        """Send what the broker does not keep."""
        self._count(topic, payload)
        return await self._outlet.publish(topic, payload)

    def _count(self, topic: str, payload: bytes) -> None:
        """Add to what a device costs."""
        fleet = FleetName(self._desk.state.ledger.fleet)
        node, leaf = topics.parse_node(fleet, topic) or ("", "")
        if node:
            self._desk.traffic.count(node, leaf, len(topic) + len(payload))


def wishes(state: State, due: Due, now: float) -> tuple[Wanted, ...]:
    """Return what the topics that are due should hold."""
    name = FleetName(state.ledger.fleet)
    found: list[Wanted] = []
    if due.is_fleet_due:
        schema = devices.common_schema(state.ledger, state.heard)
        found += messages.for_fleet(name, state.shelf, schema)
    library = Library(
        fleet=name, ledger=state.ledger, shelf=state.shelf, bases=state.bases
    )
    sources = state.proofs
    for node in due.nodes:
        standing = devices.standing_of(state.ledger, state.signals, node, now)
        if standing is None and state.recovery.strangers.has_met(node):
            found.append(_introduction(state, NodeName(node)))
        if standing is not None:
            assignment = state.assignments.get(standing.device)
            brought = health_reports.brought(sources, standing, assignment)
            found += messages.for_node(name, state.shelf, standing, assignment, brought)
        if standing is not None and not standing.is_revoked:
            plan = state.ledger.plans.get(standing.site)
            found.append(site_messages.wanted(library, standing, plan))
            found.append(_question(state, standing))
    return tuple(found)


def _question(state: State, standing: Standing) -> Wanted:
    """Return what a device is asked to hand in, and told of what it forgot itself."""
    topic = topics.wanted(FleetName(state.ledger.fleet), standing.name)
    asked = state.recovery.asked(standing.device)
    behind = state.recovery.starts.get(standing.device, 0)
    text = recovery.question(asked, behind)
    return Wanted(topic=topic, text=text, rank=messages.FIRST)


def _introduction(state: State, node: NodeName) -> Wanted:
    """Return what a device that this hub forgot is asked for: who it is."""
    topic = topics.wanted(FleetName(state.ledger.fleet), node)
    asked = state.recovery.strangers.asked(node)
    return Wanted(topic=topic, text=recovery.question(asked), rank=messages.FIRST)
