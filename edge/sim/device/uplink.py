"""A simulated daemon's MQTT connection: status reports and relayed gossip datagrams."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec

from edge import documents, topics
from edge.errors import StoreError
from edge.model import Neighbour, ReplicaStatus
from edge.model.replication import DataStatus
from edge.names import FleetName, NodeName
from edge.sim import fleet
from edge.sim.broker import MessageHandler, MqttSession
from edge.sim.device.context import DaemonContext
from node.desired import volume_inventory
from node.desired.agent import Agent
from node.desired.report import build_report
from node.desired.report_size import fit_report


@dataclass(slots=True, kw_only=True)
class SimUplink:
    """The simulated counterpart of a device's connection to the broker."""

    context: DaemonContext
    agent: Agent
    receive: MessageHandler
    on_connection: Callable[[bool], None]
    session: MqttSession = field(init=False)
    _seq: int = 0
    _boot: int = 0

    def __post_init__(self) -> None:
        """Subscribe to the device's topics."""
        name = NodeName(self.context.spec.name)
        self.session = MqttSession(
            client=name,
            topics=topics.for_node(FleetName(fleet.FLEET_NAME), name),
            receive=self.receive,
            on_connection=self.on_connection,
            will=self._status("offline"),
        )

    def report(
        self,
        replicas: tuple[ReplicaStatus, ...],
        neighbours: Iterable[Neighbour],
        data: tuple[DataStatus, ...] = (),
    ) -> bool:
        """Send a status report to the hub; return False if it should be retried."""
        if not self.session.is_up:
            return True
        if not self._count_boot():
            return False
        self._seq += 1
        report = build_report(
            self.agent,
            counter=(self._boot, self._seq),
            instance=self.context.instance.replace(" ", "-"),
            address=self.context.address(),
            replicas=replicas,
            neighbours=neighbours,
        )
        storage = self.context.storage
        storage.inventory = volume_inventory.volume_statuses(
            storage.listing(), storage.inventory, self.agent.ledger.deployments, self.agent.assigned
        )
        report = msgspec.structs.replace(report, data=data, volumes=storage.inventory)
        signed = documents.sign(fit_report(report), self.agent.device.identity.sign)
        topic = topics.report(FleetName(fleet.FLEET_NAME), NodeName(self.context.spec.name))
        return self.context.broker.publish(self.session, topic, signed, retain=True)

    def _count_boot(self) -> bool:
        """Increment the boot counter once per daemon start; return False if the disk is full."""
        if not self._boot:
            with suppress(StoreError):
                self._boot = self.context.disk.next_boot_number()
        return self._boot > 0

    def publish_status(self, state: str) -> None:
        """Publish the retained online or offline status."""
        topic, payload = self._status(state)
        self.context.broker.publish(self.session, topic, payload, retain=True)

    def _status(self, state: str) -> tuple[str, bytes]:
        name = NodeName(self.context.spec.name)
        topic = topics.status(FleetName(fleet.FLEET_NAME), name)
        return topic, msgspec.json.encode({"state": state})

    def relay_gossip_datagram(self, device: str, datagram: bytes) -> None:
        """Relay a gossip datagram to another device through the MQTT broker."""
        target = self.context.name_of(device)
        if target:
            me = NodeName(self.context.spec.name)
            topic = topics.mesh(FleetName(fleet.FLEET_NAME), NodeName(target), me)
            self.context.broker.publish(self.session, topic, datagram, retain=False)
