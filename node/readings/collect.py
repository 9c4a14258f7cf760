"""Keeps an MQTT subscription for each ``collect`` entry of the replicas on this device."""

import asyncio
import zlib
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from edge.model import mqtt_trigger
from edge.model.metrics import Collect
from edge.services.egress import EgressPolicy, Endpoint
from edge.telemetry import sources
from node.containers.replica import Container, Replica
from node.functions.broker_lookup import BrokerAddress
from node.functions.mqtt_trigger import MqttTrigger
from node.functions.subscriptions import AccessConfig, SubscriptionFactory
from node.lazy_service import OptionalService
from node.network.nft_table import TEST_CONNECTION_MARK
from node.readings.collect_sink import PROBLEMS, CollectProblem, ReadingSink
from node.readings.recorder import Reading


class _SubscriptionKey(NamedTuple):
    """The settings that cannot change on an open connection."""

    source: str
    topic: str
    login: tuple[str, str]
    access: AccessConfig


class _Subscription(Struct):
    sink: ReadingSink
    route: Callable[[str, int], Endpoint] = EgressPolicy().permitted_endpoint
    """The egress policy of the current revision, which may be newer than the task."""
    address: BrokerAddress | None = None
    task: asyncio.Task[None] | None = None

    def permitted_endpoint(self, address: str, port: int) -> Endpoint:
        return self.route(address, port)

    def stop(self) -> None:
        if self.task:
            self.task.cancel()


class ReadingCollector(Struct, OptionalService):
    """The optional service for ``collect``."""

    factory: SubscriptionFactory
    record: Callable[[Sequence[Reading]], str]
    clock: Callable[[], float]
    _changed: asyncio.Event = field(default_factory=asyncio.Event)
    _subscriptions: dict[_SubscriptionKey, _Subscription] = field(default_factory=dict)

    def wake(self) -> None:
        self._changed.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            while True:
                self._changed.clear()
                self._reconcile(group)
                await self._changed.wait()

    def _reconcile(self, group: asyncio.TaskGroup) -> None:
        wanted = self._wanted_subscriptions()
        for key in self._subscriptions.keys() - wanted.keys():
            self._subscriptions.pop(key).stop()
        summaries: dict[CollectProblem, list[str]] = {problem: [] for problem in PROBLEMS}
        for key, (replica, entries) in wanted.items():
            if key not in self._subscriptions:
                sink = ReadingSink(key.source, entries[0], self.record, self.clock)
                self._subscriptions[key] = _Subscription(sink)
            subscription = self._subscriptions[key]
            sink = subscription.sink
            sink.set_paths([entry.values for entry in entries])
            _follow_broker(subscription, self._create_trigger(key, replica, entries[0]), group)
            for problem, summary in sink.current_problems(replica.workload.stale_after).items():
                summaries[problem].append(summary)
        problems = self.factory.agent.problems
        for (kind, advice, is_notice), texts in summaries.items():
            if texts:
                problems.report(kind, "; ".join(texts), advice, is_limitation=is_notice)
            else:
                problems.resolve(kind)

    def _wanted_subscriptions(self) -> dict[_SubscriptionKey, tuple[Replica, list[Collect]]]:
        agent = self.factory.agent
        wanted: dict[_SubscriptionKey, tuple[Replica, list[Collect]]] = {}
        for replica in agent.replicas():
            for entry in replica.workload.collect:
                is_own = _is_own_broker(replica, entry)
                if is_own and not _oldest_container(replica, agent.observed.containers):
                    continue  # the replica's status explains why it does not run
                key = _SubscriptionKey(
                    sources.replica_source(replica.slot, replica.workload, agent.device.name),
                    entry.topic,
                    (entry.username, entry.password_secret),
                    self.factory.access_config(replica, entry),
                )
                _, entries = wanted.setdefault(key, (replica, []))
                if entry not in entries:  # numbered replicas share their source
                    entries.append(entry)
        return wanted

    def _create_trigger(
        self, key: _SubscriptionKey, replica: Replica, entry: Collect
    ) -> MqttTrigger:
        sink = self._subscriptions[key].sink
        trigger = self.factory.create(replica, entry, sink, sink.set_failure)
        suffix = zlib.crc32(repr(key).encode())
        trigger = replace(trigger, client_id=f"{trigger.client_id} collect {suffix:08x}")
        container = _oldest_container(replica, self.factory.agent.observed.containers)
        if not (container and container.address and _is_own_broker(replica, entry)):
            return trigger
        # The service name could lead to another replica, and only after its first health check.
        port = trigger.access.source.port
        targets = {e.host: e.container for e in container.service_ports if e.protocol == "tcp"}
        address = BrokerAddress(container.address, targets.get(port, port), TEST_CONNECTION_MARK)
        return replace(trigger, locate_broker=lambda: address)


def _follow_broker(
    subscription: _Subscription, trigger: MqttTrigger, group: asyncio.TaskGroup
) -> None:
    """Start the subscription, or restart it if its broker has moved.

    A connection to a dead device would otherwise last until its keepalive fails.
    """
    located = trigger.locate_broker()
    address = subscription.address if isinstance(located, str) else located
    has_moved = subscription.address not in {None, address}
    subscription.address = address
    subscription.route = trigger.route
    if has_moved or subscription.task is None:
        subscription.stop()
        trigger = replace(trigger, route=subscription.permitted_endpoint)
        subscription.task = group.create_task(trigger.run())


def _is_own_broker(replica: Replica, entry: Collect) -> bool:
    host = mqtt_trigger.parse_trigger_url(entry.topic).host
    return host in {replica.workload.name, *replica.workload.aliases}


def _oldest_container(replica: Replica, containers: Iterable[Container]) -> Container | None:
    """During an update, the sensors stay connected to the old container until it stops."""
    running = (each for each in containers if each.slot == replica.slot and each.is_running)
    return min(running, key=lambda each: each.version, default=None)
