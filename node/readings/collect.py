"""Keeps an MQTT subscription for each ``collect`` entry of the replicas on this device."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from msgspec import Struct, field

from edge.model import mqtt_trigger
from edge.model.metrics import Collect
from edge.services.egress import Endpoint
from edge.telemetry import collect_rules, sources
from edge.telemetry.series import SkippedTopic
from edge.util.async_events import wait_for_event
from node.containers.network.veth import ContainerEndpoint
from node.containers.replica import Container, Replica
from node.functions.broker_lookup import BrokerAddress
from node.functions.mqtt_trigger import MqttTrigger, portable_client_id
from node.functions.subscriptions import AccessConfig, SubscriptionFactory
from node.lazy_service import OptionalService
from node.network import permissions
from node.network.nft_table import TEST_CONNECTION_MARK
from node.readings.broker_holds import BrokerHolds
from node.readings.collect_sink import (
    OLD_PASSWORD,
    PROBLEMS,
    CollectProblem,
    CollectRecorder,
    ReadingSink,
)

HOLD_CHECK_INTERVAL = 1.0


class _SubscriptionKey(NamedTuple):
    """The settings that cannot change on an open connection."""

    source: str
    topic: str
    login: tuple[str, str, str]
    access: AccessConfig
    process: str
    """The process key of the broker, if it is a container of the replica itself."""
    packet_max: int

    @property
    def session(self) -> tuple[object, ...]:
        return self.source, self.topic, self.login, self.process


class _Target(NamedTuple):
    replica: Replica
    container: Container | None
    entries: list[Collect]


class _Subscription(Struct):
    replica: Replica
    """The current revision, which may be newer than the task."""
    sink: ReadingSink
    trigger: MqttTrigger
    task: asyncio.Task[None]
    has_answered: bool = False


class ReadingCollector(Struct, OptionalService):
    """The optional service for ``collect``."""

    factory: SubscriptionFactory
    recorder: CollectRecorder
    clock: Callable[[], float]
    _changed: asyncio.Event = field(default_factory=asyncio.Event)
    _subscriptions: dict[_SubscriptionKey, _Subscription] = field(default_factory=dict)
    _holds: BrokerHolds = field(default_factory=BrokerHolds)

    def wake(self) -> None:
        self._changed.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow_containers())
            while True:
                self._changed.clear()
                self._reconcile(group)
                self._release_clients()
                self._report_problems()
                timeout = HOLD_CHECK_INTERVAL if self._holds.by_address else None
                await wait_for_event(self._changed, timeout)

    def hold_clients(self, endpoint: ContainerEndpoint) -> None:
        """Delay connections to a starting MQTT broker until ``collect`` has subscribed to it."""
        agent = self.factory.agent
        own = (each for each in agent.replicas() if each.slot == endpoint.slot)
        is_broker = any(_is_own_broker(e, entry) for e in own for entry in e.workload.collect)
        if is_broker and endpoint.address:
            self._holds.begin(endpoint.slot, endpoint.address, agent.observed, self.clock())
            self.factory.traffic.hold_connections(frozenset(self._holds.by_address))
            self.wake()

    def skipped_topics(self) -> list[SkippedTopic]:
        """Return the MQTT topics whose messages have produced no reading, with the reason.

        A topic is also listed if it recently had an invalid payload. Several sensors may share a
        topic, and a working one must not hide a broken one.
        """
        reasons: dict[tuple[str, str], list[str]] = {}
        faults: dict[tuple[str, str], list[str]] = {}
        for key, subscription in self._subscriptions.items():
            for topic, reason in subscription.sink.topics.items():
                reasons.setdefault((key.source, topic), []).append(reason)
            for topic, reason in subscription.sink.partly_skipped_topics().items():
                faults[key.source, topic] = [reason]
        reasons |= faults
        return [SkippedTopic(*key, each[0]) for key, each in sorted(reasons.items()) if all(each)]

    async def _follow_containers(self) -> None:
        while True:
            await self.factory.traffic.wait_for_routes()
            self.wake()

    def _reconcile(self, group: asyncio.TaskGroup) -> None:
        agent = self.factory.agent
        wanted = self._wanted_subscriptions()
        slots = {each.slot for each in agent.replicas()}
        # The broker of a replica that has left accepts messages until it stops.
        running = (each for each in agent.observed.containers if each.is_running)
        leaving = {each.process_key for each in running if each.slot not in slots}
        for key in self._subscriptions.keys() - wanted.keys():
            if key.process not in leaving:
                self._subscriptions.pop(key).task.cancel()
        for key, target in wanted.items():
            if key not in self._subscriptions:
                self._subscriptions[key] = self._subscribe(key, target, group)
            self._subscriptions[key].replica = target.replica
            self._subscriptions[key].sink.stale_after = target.replica.workload.stale_after
            self._subscriptions[key].sink.set_entries(target.entries)

    def _release_clients(self) -> None:
        connecting = {key.process for key, e in self._subscriptions.items() if not e.has_answered}
        self._holds.release(self.factory.agent.observed, connecting, self.clock())
        self.factory.traffic.hold_connections(frozenset(self._holds.by_address))

    def _report_problems(self) -> None:
        summaries: dict[CollectProblem, set[str]] = {problem: set() for problem in PROBLEMS}
        for key, subscription in self._subscriptions.items():
            is_refused = subscription.trigger.is_refused
            current = subscription.sink.current_problems(is_refused=is_refused)
            for problem, summary in current.items():
                summaries[problem].add(summary)
            if (password := subscription.trigger.access.accepted) and password.warning:
                summaries[OLD_PASSWORD].add(f"{key.source}: {password.warning}")
        problems = self.factory.agent.problems
        for (kind, advice, is_notice), texts in summaries.items():
            if texts:
                problems.report(kind, "; ".join(sorted(texts)), advice, is_limitation=is_notice)
            else:
                problems.resolve(kind)

    def _wanted_subscriptions(self) -> dict[_SubscriptionKey, _Target]:
        agent = self.factory.agent
        wanted: dict[_SubscriptionKey, _Target] = {}
        for replica in agent.replicas():
            for entry, container in _find_brokers(replica, agent.observed.containers):
                same_topic = (e for e in replica.workload.collect if e.topic == entry.topic)
                key = _SubscriptionKey(
                    sources.replica_source(replica.slot, replica.workload, agent.device.name),
                    entry.topic,
                    (entry.username, entry.password_secret, entry.ca_file),
                    self.factory.access_config(replica, entry),
                    container.process_key if container else "",
                    collect_rules.packet_max(same_topic),
                )
                same_session = (e for e in wanted if e.session == key.session)
                key = next(same_session, key)  # two connections would disconnect each other
                entries = wanted.setdefault(key, _Target(replica, container, [])).entries
                if entry not in entries:  # numbered replicas share their source
                    entries.append(entry)
        return wanted

    def _subscribe(
        self, key: _SubscriptionKey, target: _Target, group: asyncio.TaskGroup
    ) -> _Subscription:
        agent = self.factory.agent
        replica, container, entries = target
        sink = ReadingSink(key.source, entries[0], self.recorder, self.clock)
        trigger = self.factory.create(replica, entries[0], sink, sink.set_failure)
        trigger.allows_mqtt311 = True
        # Without the device's name, so that a standby resumes the session after a failover.
        owner = replica.slot if container else key.source
        # Fleets with the same name may share an external broker. All of their keys can change.
        trust = agent.ledger.trust
        hub = trust.hubs[0].url if trust and trust.hubs and not container else ""
        identity = (agent.ledger.fleet, hub, owner, key.topic, *key.login)
        trigger.client_id = portable_client_id("tutticollect", repr(identity))
        if container:
            # The service name could lead to another replica, and only after its first health check.
            trigger.locate_broker = partial(_direct_address, container, trigger.access.source.port)
            trigger.routes = None
            # Beside a running broker, the retained messages of a new one are an outdated copy.
            topics = {(e.replica.slot, k.topic) for k, e in self._subscriptions.items()}
            is_held = container.address in self._holds.by_address
            sink.has_gap = not (is_held and (replica.slot, key.topic) in topics)
        subscription = _Subscription(replica, sink, trigger, group.create_task(trigger.run()))
        trigger.route = partial(self._permitted_endpoint, subscription)
        trigger.on_answer = partial(self._mark_answered, subscription)
        return subscription

    def _permitted_endpoint(self, subscription: _Subscription, address: str, port: int) -> Endpoint:
        policy = permissions.egress_policy(self.factory.agent, subscription.replica)
        return policy.permitted_endpoint(address, port)

    def _mark_answered(self, subscription: _Subscription) -> None:
        subscription.has_answered = True
        self.wake()


def _find_brokers(
    replica: Replica, containers: Sequence[Container]
) -> Iterator[tuple[Collect, Container | None]]:
    """Yield each ``collect`` entry with the local broker container to connect to.

    The container is None if the broker is not this replica, or has no address of its own. During an
    update, an entry is yielded for both the old and the new container, because sensors may be
    connected to either.
    """
    for entry in replica.workload.collect:
        if not _is_own_broker(replica, entry):
            yield entry, None
            continue
        for container in containers:
            if container.slot == replica.slot and container.is_running:
                yield entry, container if container.address else None


def _is_own_broker(replica: Replica, entry: Collect) -> bool:
    host = mqtt_trigger.parse_trigger_url(entry.topic).host
    return host in {replica.workload.name, *replica.workload.aliases}


def _direct_address(container: Container, port: int) -> BrokerAddress:
    targets = {e.host: e.container for e in container.service_ports if e.protocol == "tcp"}
    return BrokerAddress(container.address, targets.get(port, port), TEST_CONNECTION_MARK)
