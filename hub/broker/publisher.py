"""Keeps the broker's retained messages in sync with the hub's state.

The broker is treated as a lossy cache. The hub remembers what it published only for the
current connection and republishes everything on each new one, so a broker whose
database was deleted is repopulated as soon as it is reachable.

An external broker is trusted less: one cluster node may lack what the others retain,
and a full queue drops messages. A device that connects to it, or does not answer
(`hub.broker.reply_tracker`), is sent all its messages again.

Messages are compressed only on the built-in broker. On an external one, other programs may read
them, and a device that was downgraded must be able to read them while the hub is down.
"""

import asyncio
import math
from collections.abc import Iterable, Iterator
from typing import Protocol

import msgspec

from edge import __version__, topics
from edge.documents import schemas
from edge.mqtt import compression
from edge.mqtt.events import PublishResult
from edge.mqtt.messages import Question
from edge.names import FleetName, NodeName
from edge.util.async_events import wait_for_event
from edge.util.units import MIB
from hub.broker import messages, site_messages
from hub.broker.reply_tracker import DeviceReplyTracker
from hub.broker.site_messages import FailoverPlanDocuments
from hub.fleet import devices, retained
from hub.fleet.devices import DeviceStatus
from hub.fleet.retained import (
    ClearRetained,
    PublishRetained,
    PublishUnretained,
    RetainedMessage,
    RetainedTopicUpdate,
)
from hub.intake.work_queue import PublishBatch
from hub.intake.writer import StateWriter
from hub.integrations import home_assistant, home_assistant_sensors
from hub.rollouts import health_reports, secret_rotation
from hub.store import recovery
from hub.store.state import HubState

NODES_PER_BATCH = 200
"""How many devices have their messages built and sent in one batch.

This limits memory use at start-up, when all devices need messages. One batch of 3,000 devices
permanently added 90 MB.
"""
RETAINED_DESIRED_BYTES_MAX = 64 * MIB
"""The built-in broker's memory for retained desired state. Each device has an equal share.

The broker keeps a separate copy for each device. Without a limit, a rollout to 10,000 sites added
250 MB. An external broker retains everything, because it also serves devices while the hub is down.
"""
TOPICS_EXPECTING_REPLY = frozenset({"desired", "secrets", "plan"})
COMPRESSED_TOPICS = frozenset({"desired", "plan"})
RETRY_CHECK_INTERVAL = 5.0  # seconds between checks for missing replies


class MessageSink(Protocol):
    """Anything that publishes MQTT messages, such as `edge.mqtt.client.MqttClient`."""

    async def publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> PublishResult:
        """Publish a message and return its delivery status."""


class Publisher:
    """The loop that publishes the retained MQTT messages queued in `hub.intake.work_queue`."""

    def __init__(
        self, writer: StateWriter, client: MessageSink, *, is_builtin: bool = True
    ) -> None:
        """Create the publisher. ``is_builtin`` is true if the broker is the hub's own Mosquitto."""
        self.published: dict[str, tuple[str, ...]] = {}
        """Topic → digests of the signed documents retained there. Omitted if unknown."""
        self._partly_retained: set[str] = set()
        """Topics whose content took several messages. The broker retains only the last."""
        self._unretained: set[str] = set()
        """Topics whose content was sent only to the connected device. The broker retains none."""
        self._compressing: set[str] = set()
        """The names of the devices whose messages are compressed."""
        self._prefixes = compression.PrefixCache()
        self._writer = writer
        self._client = client
        self._is_builtin = is_builtin
        self._replies = DeviceReplyTracker()
        self._schema = schemas.FIRST_SCHEMA
        """The schema number last announced as supported by all devices."""
        self._sensors_due = asyncio.Event()
        self._has_home_assistant = False
        self._sensor_topics: set[str] = set()
        """The discovery topics of application metrics that the broker may retain."""

    def republish_all(self) -> None:
        """Queue every topic again, because the broker may have lost its data."""
        self.published.clear()
        self._sensors_due.set()
        self._writer.queue.publish(*self._writer.state.ledger.names)
        self._writer.queue.queue_fleet_wide_messages()

    async def run(self) -> None:
        """Publish queued topics until cancelled."""
        while True:
            await self._writer.queue.publish_due.wait()
            await self.publish_queued_topics()

    async def republish_to_silent_devices(self) -> None:
        """Republish the messages of devices that have not replied, until cancelled."""
        while not self._is_builtin:
            await asyncio.sleep(RETRY_CHECK_INTERVAL)
            state = self._writer.state
            now = self._writer.clock()
            liveness = state.device_liveness_data
            for node in self._replies.overdue_devices(state.ledger.names, liveness, now):
                self._writer.queue.queue_reconnected_device(node)

    async def acknowledge_series(self) -> None:
        """Answer the devices' batches of application metrics, until cancelled."""
        series = self._writer.series
        while True:
            await series.answers_due.wait()
            series.answers_due.clear()
            fleet = FleetName(self._writer.state.ledger.fleet)
            for node in list(series.answers):
                topic = topics.stored(fleet, NodeName(node))
                ids = tuple(series.answers.pop(node))
                answer = series.build_answer(node, ids)
                payload = msgspec.json.encode(answer)
                # At QoS 1 the broker would queue it, and deliver an outdated time.
                await self._publish(topic, payload, qos=0)

    async def publish_queued_topics(self) -> None:
        """Publish the topics that are queued now."""
        due = self._writer.queue.take_publish_batch()
        for batch in due.split(NODES_PER_BATCH):
            async with self._writer.committed_state() as state:
                fleet = FleetName(state.ledger.fleet)
                now = self._writer.clock()
                self._invalidate(fleet, batch)
                self._choose_compression(state, batch)
                desired = desired_retained_messages(
                    state, batch, now, self._retained_share(state), can_decompress=self._is_builtin
                )
                if batch.is_fleet_due:
                    alerts = self._writer.alerts
                    desired += tuple(messages.alert_messages(fleet, alerts, now))
                desired += tuple(self._for_home_assistant(state, batch))
                actions = retained.plan_retained_topic_updates(desired, self.published)
                direct = self._for_reconnected(state, batch, due.connected)
                direct += _report_requests(state, due.must_report.intersection(batch.nodes))
                self._replies.expect_reply(self._must_reply(fleet, actions), now)
            await asyncio.gather(*(self._publish(*each) for each in direct))
            await asyncio.gather(*(self._perform(action) for action in actions))
        self._writer.queue.mark_published(due)
        if home_assistant.is_enabled(self._writer.state.ledger) != self._has_home_assistant:
            self._sensors_due.set()

    async def publish_sensors_periodically(self) -> None:
        """Publish application metrics for Home Assistant until cancelled."""
        while True:
            await wait_for_event(self._sensors_due, home_assistant_sensors.VALUE_INTERVAL)
            self._sensors_due.clear()
            await self.publish_sensors()

    async def publish_sensors(self) -> None:
        """Add and remove Home Assistant's entities for series, and publish their values."""
        state = self._writer.state
        if not home_assistant.was_ever_enabled(state.ledger):
            return
        self._has_home_assistant = home_assistant.is_enabled(state.ledger)
        fleet = FleetName(state.ledger.fleet)
        now = self._writer.clock()
        view = state.view(now)
        shown = {}
        for row in self._writer.series.rows(view, now):
            digest = home_assistant_sensors.series_digest(row)
            topic = topics.home_assistant_sensor(fleet, digest)
            self._sensor_topics.add(topic)
            if self._has_home_assistant and row.deployment in view.targets.deployments:
                shown[topic] = (digest, row)
        for topic in self._sensor_topics - shown.keys():
            await self._retain(topic, b"")
            if topic in self.published:
                self._sensor_topics.remove(topic)
        for topic, (digest, row) in shown.items():
            if not self.published.get(topic):
                discovery = home_assistant_sensors.discovery_payload(fleet, row)
                await self._retain(topic, msgspec.json.encode(discovery))
            value = msgspec.json.encode(row)
            await self._client.publish(topics.series_value(fleet, digest), value, qos=0)
            await asyncio.sleep(0)

    def _retained_share(self, state: HubState) -> float:
        """Return how many bytes of desired state the broker may retain for each device."""
        if not self._is_builtin:
            return math.inf
        return RETAINED_DESIRED_BYTES_MAX / max(1, len(state.ledger.names))

    async def _retain(self, topic: str, text: bytes) -> None:
        desired = (RetainedMessage(topic=topic, text=text),)
        for action in retained.plan_retained_topic_updates(desired, self.published):
            await self._perform(action)

    def _for_reconnected(
        self, state: HubState, batch: PublishBatch, connected: frozenset[str]
    ) -> list[tuple[str, bytes]]:
        """Return the fleet-wide messages that reconnected devices may have missed."""
        if self._is_builtin:
            return []
        if batch.is_fleet_due:
            self._schema = devices.common_schema_version(state.ledger, state.reports)
        fleet = FleetName(state.ledger.fleet)
        return [
            message
            for node in map(NodeName, batch.nodes)
            if node in connected
            for message in messages.messages_after_reconnect(fleet, node, state.cache, self._schema)
        ]

    def _must_reply(self, fleet: FleetName, sent: Iterable[RetainedTopicUpdate]) -> Iterator[str]:
        """Yield the devices that should answer these messages with a status report."""
        if self._is_builtin:
            return
        for action in sent:
            node, leaf = topics.parse_node(fleet, action.topic) or ("", "")
            is_publish = isinstance(action, PublishRetained)
            if leaf == "wanted" or (leaf in TOPICS_EXPECTING_REPLY and is_publish):
                yield node

    def _for_home_assistant(self, state: HubState, due: PublishBatch) -> Iterator[RetainedMessage]:
        """Yield the Home Assistant messages for the queued devices."""
        ledger = state.ledger
        if not home_assistant.was_ever_enabled(ledger):
            return
        for name in due.nodes:
            now = self._writer.clock()
            metrics = self._writer.history.latest(name)
            if node := devices.device_status(ledger, state.device_liveness_data, name, now):
                yield from home_assistant.retained_messages(ledger, node, metrics, __version__)

    def _invalidate(self, fleet: FleetName, due: PublishBatch) -> None:
        stale = due.stale if self._is_builtin else due.stale | due.connected
        for name in map(NodeName, stale):
            for topic in (*messages.retained_topics(fleet, name), topics.versions(fleet, name)):
                self.published.pop(topic, None)
        for node in map(NodeName, due.connected):
            desired = topics.desired(fleet, node)
            plan = topics.plan(fleet, node)
            if desired in self._unretained:
                self.published.pop(desired, None)
            # The plan's old revisions are accepted only after the newest one, in the desired state.
            if plan in self._partly_retained or desired in self._unretained:
                self.published.pop(plan, None)

    def _choose_compression(self, state: HubState, batch: PublishBatch) -> None:
        """Compress for the devices that can read it, and republish for those that no longer can."""
        fleet = FleetName(state.ledger.fleet)
        for node in map(NodeName, batch.nodes):
            latest = state.reports.get(state.ledger.names.get(node, ""))
            if self._is_builtin and latest and latest.schema >= compression.SCHEMA:
                self._compressing.add(node)
            elif node in self._compressing:
                self._compressing.remove(node)
                self.published.pop(topics.desired(fleet, node), None)
                self.published.pop(topics.plan(fleet, node), None)

    async def _perform(self, action: RetainedTopicUpdate) -> None:
        is_cleared = action.topic in self._unretained and action.topic in self.published
        is_retained = not isinstance(action, PublishUnretained)
        self._partly_retained.discard(action.topic)
        self._unretained.discard(action.topic)
        match action:
            case PublishRetained():
                payload = action.payload
                if not action.fits_in_retained_message:
                    self._partly_retained.add(action.topic)
                for batch in action.overflow_payloads:
                    if await self._publish(action.topic, batch) is PublishResult.OFFLINE:
                        self.published.pop(action.topic, None)
                        return
            case PublishUnretained():
                payload = action.payload
                self._unretained.add(action.topic)
            case ClearRetained():
                payload = b""
        delivery = await self._publish(action.topic, payload, retain=is_retained)
        if not (is_retained or is_cleared):  # or a reconnecting device would get the old content
            await self._publish(action.topic, b"", retain=True)
        if delivery is PublishResult.OFFLINE:
            self.published.pop(action.topic, None)
            return
        self.published[action.topic] = action.document_digests
        if delivery is PublishResult.REFUSED:
            # Retrying on this connection would not help; the next connection retries.
            problem = f"cannot publish {len(payload)} bytes: the broker refused the message"
            self._writer.emit_event("unpublished", action.topic, problem)

    async def _publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> PublishResult:
        """Publish a message, and add it to the traffic statistics of the device that it is for."""
        fleet = FleetName(self._writer.state.ledger.fleet)
        node, leaf = topics.parse_node(fleet, topic) or ("", "")
        if node in self._compressing and leaf in COMPRESSED_TOPICS:
            payload = compression.compress(payload, self._prefixes)
        if node:
            self._writer.traffic.count(node, leaf, len(topic) + len(payload))
        return await self._client.publish(topic, payload, qos=qos, retain=retain)


def desired_retained_messages(
    state: HubState,
    due: PublishBatch,
    now: float,
    retained_bytes_max: float = math.inf,
    *,
    can_decompress: bool = False,
) -> tuple[RetainedMessage, ...]:
    """Return the retained message that each queued MQTT topic should have.

    ``retained_bytes_max`` limits the size of one device's retained desired state.
    """
    fleet = FleetName(state.ledger.fleet)
    desired: list[RetainedMessage] = []
    if due.is_fleet_due:
        schema = devices.common_schema_version(state.ledger, state.reports)
        desired += messages.fleet_messages(
            fleet, state.cache, schema, can_decompress=can_decompress
        )
    source = FailoverPlanDocuments(
        fleet=fleet, ledger=state.ledger, cache=state.cache, dependencies=state.plan_dependencies
    )
    sources = state.rollout_health_sources
    for node in due.nodes:
        status = devices.device_status(state.ledger, state.device_liveness_data, node, now)
        if status is None:
            if state.recovery.unknown_devices.was_sent_document_request(node):
                streams = state.recovery.unknown_devices.requested_document_names(node)
                desired.append(_recovery_request(fleet, NodeName(node), streams))
            continue
        assignment = state.assignments.get(status.device)
        if not status.is_revoked and assignment and assignment.ahead:
            request = _device_recovery_request(state, status)
            desired += messages.messages_until_report(fleet, status.name, request)
            continue
        proof = state.upgrade_proofs.get(state.upgrade_plan.witnesses.get(node, ""))
        health = health_reports.health_reports_for_device(sources, status, assignment, proof)
        withheld = secret_rotation.withheld_secrets(state.ledger, state.rotations, status)
        own = messages.messages_for_device(
            fleet,
            state.cache,
            status,
            assignment,
            health,
            withheld=withheld,
            retained_bytes_max=retained_bytes_max,
        )
        desired += own
        if not status.is_revoked:
            plan = state.ledger.plans.get(status.site)
            documents = (each for message in own for each in message.documents)
            desired.append(site_messages.failover_plan_message(source, status, plan, documents))
            desired.append(_device_recovery_request(state, status))
    return tuple(desired)


def _report_requests(state: HubState, nodes: Iterable[str]) -> Iterator[tuple[str, bytes]]:
    """Yield (topic, payload) of the MQTT messages that ask ``nodes`` for a full status report.

    A message also asks for the signed documents that the device has and the hub has lost, as after
    the hub was restored from a backup.
    """
    fleet = FleetName(state.ledger.fleet)
    for node in sorted(nodes):
        streams = state.recovery.requested_document_names(state.ledger.names.get(node, ""))
        yield topics.wanted(fleet, NodeName(node)), msgspec.json.encode(Question(streams=streams))


def _device_recovery_request(state: HubState, status: DeviceStatus) -> RetainedMessage:
    streams = state.recovery.requested_document_names(status.device)
    boot = state.recovery.boot_counters.get(status.device, 0)
    return _recovery_request(FleetName(state.ledger.fleet), status.name, streams, boot)


def _recovery_request(
    fleet: FleetName, node: NodeName, streams: tuple[str, ...], boot: int = 0
) -> RetainedMessage:
    """Build the MQTT message that asks a device to send back signed documents that the hub lost.

    If the device's disk was restored from a backup, ``boot`` is the boot count to continue from.
    """
    text = recovery.encode_document_request(streams, boot)
    return RetainedMessage(
        topic=topics.wanted(fleet, node), text=text, rank=messages.PUBLISH_ORDER_FIRST
    )
