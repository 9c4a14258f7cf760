"""Keeps the broker's retained messages in sync with the hub's state.

The broker is treated as a lossy cache. The hub remembers what it published only for the
current connection and republishes everything on each new one, so a broker whose
database was deleted is repopulated as soon as it is reachable.

An external broker is trusted less: one cluster node may lack what the others retain,
and a full queue drops messages. A device that connects to it, or does not answer
(`hub.broker.reply_tracker`), is sent all its messages again.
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
"""Devices whose messages are built and sent together.

After a start all are due; with 3,000 in one batch, the hub's memory grew by 90 MB and
stayed there.
"""
WORK = frozenset({"desired", "secrets", "plan"})
LOOK_EVERY = 5.0  # seconds between checks for missing replies


class Outlet(Protocol):
    """Anything that publishes MQTT messages, such as `edge.mqtt.client.Broker`."""

    async def publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> Delivery:
        """Publish a message and return its delivery status."""


class Publisher:
    """The loop that publishes the topics queued in `hub.intake.work_queue`."""

    def __init__(self, writer: Desk, client: Outlet, *, is_own: bool = True) -> None:
        """``is_builtin`` is true if the broker is the hub's own Mosquitto."""
        self.published: dict[str, tuple[str, ...]] = {}
        """Topic → digests of the documents published there; absent means unknown."""
        self._partly_retained: set[str] = set()
        """Topics for which the broker retained only the last part."""
        self._writer = writer
        self._client = client
        self._is_builtin = is_own
        self._replies = RollCall()
        self._schema = schemas.FIRST
        """The schema number last announced as supported by all devices."""

    def start_over(self) -> None:
        """Queue every topic again, because the broker may have lost its data."""
        self.published.clear()
        self._writer.agenda.publish(*self._writer.state.ledger.names)
        self._writer.agenda.publish_fleet()

    async def run(self) -> None:
        """Publish queued topics until cancelled."""
        while True:
            await self._writer.agenda.to_publish.wait()
            await self.publish_due()

    async def repeat(self) -> None:
        """Publish again for devices that do not answer, until cancelled."""
        while not self._is_builtin:
            await asyncio.sleep(LOOK_EVERY)
            state, now = self._writer.state, self._writer.clock()
            for node in self._replies.overdue(state.ledger.names, state.signals, now):
                self._writer.agenda.publish_to_connected(node)

    async def publish_due(self) -> None:
        """Publish the topics that are queued now."""
        due = self._writer.agenda.take()
        for batch in due.parts(NODES_AT_ONCE):
            async with self._writer.settled() as state:
                fleet, now = FleetName(state.ledger.fleet), self._writer.clock()
                self._invalidate(fleet, batch)
                desired = wishes(state, batch, now)
                if batch.is_fleet_due:
                    alerts = self._writer.alerts
                    desired += messages.for_dashboards(fleet, alerts, now)
                desired += tuple(self._for_home_assistant(state, batch))
                actions = retained.plan(desired, self.published)
                direct = self._for_reconnected(state, batch, due.connected)
                self._replies.ask(self._expected_to_reply(fleet, actions), now)
            await asyncio.gather(*(self._send_unretained(*each) for each in direct))
            await asyncio.gather(*(self._perform(action) for action in actions))
        self._writer.agenda.published(due)

    def _for_reconnected(
        self, state: State, batch: Due, connected: frozenset[str]
    ) -> list[tuple[str, bytes]]:
        """Return the fleet-wide messages that reconnected devices may have missed."""
        if self._is_builtin:
            return []
        if batch.is_fleet_due:
            self._schema = devices.common_schema(state.ledger, state.heard)
        fleet = FleetName(state.ledger.fleet)
        return [
            message
            for node in map(NodeName, batch.nodes)
            if node in connected
            for message in messages.for_latecomer(
                fleet, node, state.shelf, self._schema
            )
        ]

    def _expected_to_reply(
        self, fleet: FleetName, sent: Iterable[Action]
    ) -> Iterator[str]:
        """Yield the devices that should answer these messages with a report."""
        for action in () if self._is_builtin else sent:
            node, leaf = topics.parse_node(fleet, action.topic) or ("", "")
            if leaf == "wanted" or (leaf in WORK and isinstance(action, Publish)):
                yield node

    def _for_home_assistant(self, state: State, due: Due) -> Iterator[Wanted]:
        """Yield the Home Assistant messages for the queued devices."""
        nodes = due.nodes if home_assistant.is_known(state.ledger) else ()
        for name in nodes:
            now, metrics = self._writer.clock(), self._writer.history.latest(name)
            node = devices.standing_of(state.ledger, state.signals, name, now)
            if node is not None:
                yield from home_assistant.wanted(
                    state.ledger, node, metrics, __version__
                )

    def _invalidate(self, fleet: FleetName, due: Due) -> None:
        stale = due.unsure if self._is_builtin else due.unsure | due.connected
        for unsure_node in map(NodeName, stale):
            for topic in (
                *messages.kept_for(fleet, unsure_node),
                topics.versions(fleet, unsure_node),
            ):
                self.published.pop(topic, None)
        for node in due.connected:
            topic = topics.plan(fleet, NodeName(node))
            if topic in self._partly_retained:
                self.published.pop(topic, None)

    async def _perform(self, action: Action) -> None:
        self._partly_retained.discard(action.topic)
        match action:
            case Publish():
                payload = action.payload
                if not action.is_whole:
                    self._partly_retained.add(action.topic)
                for batch in action.passing:
                    if (
                        await self._send_unretained(action.topic, batch)
                        is Delivery.OFFLINE
                    ):
                        self.published.pop(action.topic, None)
                        return
            case Clear():
                payload = b""
        delivery = await self._client.publish(action.topic, payload, retain=True)
        self._count(action.topic, payload)
        if delivery is Delivery.OFFLINE:
            self.published.pop(action.topic, None)
            return
        self.published[action.topic] = action.leaves
        if delivery is Delivery.REFUSED:
            # Retrying on this connection would not help; the next connection retries.
            problem = f"cannot publish {len(payload)} bytes: the broker refuses them"
            self._writer.tell("unpublished", action.topic, problem)

    async def _send_unretained(self, topic: str, payload: bytes) -> Delivery:
        self._count(topic, payload)
        return await self._client.publish(topic, payload)

    def _count(self, topic: str, payload: bytes) -> None:
        """Add a message to its device's traffic count."""
        fleet = FleetName(self._writer.state.ledger.fleet)
        node, leaf = topics.parse_node(fleet, topic) or ("", "")
        if node:
            self._writer.traffic.count(node, leaf, len(topic) + len(payload))


def wishes(state: State, due: Due, now: float) -> tuple[Wanted, ...]:
    """Return the content that the queued topics should have."""
    fleet = FleetName(state.ledger.fleet)
    desired: list[Wanted] = []
    if due.is_fleet_due:
        schema = devices.common_schema(state.ledger, state.heard)
        desired += messages.for_fleet(fleet, state.shelf, schema)
    source = Library(
        fleet=fleet, ledger=state.ledger, shelf=state.shelf, bases=state.bases
    )
    sources = state.proofs
    for node in due.nodes:
        status = devices.standing_of(state.ledger, state.signals, node, now)
        if status is None and state.recovery.strangers.has_met(node):
            desired.append(_identity_request(state, NodeName(node)))
        if status is not None:
            assignment = state.assignments.get(status.device)
            evidence = health_reports.brought(sources, status, assignment)
            desired += messages.for_node(
                fleet, state.shelf, status, assignment, evidence
            )
        if status is not None and not status.is_revoked:
            plan = state.ledger.plans.get(status.site)
            desired.append(site_messages.wanted(source, status, plan))
            desired.append(_recovery_request(state, status))
    return tuple(desired)


def _recovery_request(state: State, status: Standing) -> Wanted:
    """Return the request for lost documents, and a restored device's boot counter."""
    topic = topics.wanted(FleetName(state.ledger.fleet), status.name)
    streams = state.recovery.asked(status.device)
    behind = state.recovery.starts.get(status.device, 0)
    text = recovery.question(streams, behind)
    return Wanted(topic=topic, text=text, rank=messages.FIRST)


def _identity_request(state: State, node: NodeName) -> Wanted:
    """Return the request for the identity documents of a device the hub forgot."""
    topic = topics.wanted(FleetName(state.ledger.fleet), node)
    streams = state.recovery.strangers.asked(node)
    return Wanted(topic=topic, text=recovery.question(streams), rank=messages.FIRST)
