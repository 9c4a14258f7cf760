"""A simulated daemon's MQTT connection: status reports and forwarded mesh datagrams."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec

from edge import documents, topics
from edge.errors import StoreError
from edge.model import Neighbour, ReplicaStatus
from edge.names import FleetName, NodeName
from edge.sim import fleet
from edge.sim.broker import Receive, Session
from edge.sim.device.place import Place
from node.desired.agent import Agent


@dataclass(slots=True, kw_only=True)
class Uplink:
    """The simulated counterpart of a device's connection to the broker."""

    place: Place
    agent: Agent
    receive: Receive
    changed: Callable[[bool], None]
    session: Session = field(init=False)
    _seq: int = 0
    _boot: int = 0

    def __post_init__(self) -> None:
        """Subscribe to the device's topics."""
        name = NodeName(self.place.machine.name)
        self.session = Session(
            place=name,
            topics=topics.for_node(FleetName(fleet.FLEET), name),
            receive=self.receive,
            changed=self.changed,
            will=self._status("offline"),
        )

    def report(
        self, replicas: tuple[ReplicaStatus, ...], neighbours: Iterable[Neighbour]
    ) -> bool:
        """Send a status report to the hub; return False if it should be retried."""
        if not self.session.is_up:
            return True
        if not self._count_boot():
            return False
        self._seq += 1
        report = self.agent.report(
            counter=(self._boot, self._seq),
            instance=self.place.names.replace(" ", "-"),
            address=self.place.address(),
            replicas=replicas,
            neighbours=neighbours,
        )
        data = documents.sign(report, self.agent.device.identity.sign)
        topic = topics.report(FleetName(fleet.FLEET), NodeName(self.place.machine.name))
        return self.place.broker.publish(self.session, topic, data, retain=True)

    def _count_boot(self) -> bool:
        """Get a boot number for this start, which needs a disk write."""
        if not self._boot:
            with suppress(StoreError):
                self._boot = self.place.disk.next_boot()
        return self._boot > 0

    def say(self, state: str) -> None:
        """Publish the retained online or offline status."""
        topic, payload = self._status(state)
        self.place.broker.publish(self.session, topic, payload, retain=True)

    def _status(self, state: str) -> tuple[str, bytes]:
        name = NodeName(self.place.machine.name)
        topic = topics.status(FleetName(fleet.FLEET), name)
        return topic, msgspec.json.encode({"state": state})

    def pass_on(self, device: str, datagram: bytes) -> None:
        """Send a mesh datagram to another device through the broker."""
        target = self.place.name_of(device)
        if target:
            me = NodeName(self.place.machine.name)
            topic = topics.mesh(FleetName(fleet.FLEET), NodeName(target), me)
            self.place.broker.publish(self.session, topic, datagram, retain=False)
