"""A hub that knows n1 and n2, for tests of how it handles their messages."""

from collections import Counter
from random import Random

from edge import sealing
from edge.mqtt.events import MqttMessage
from edge.trust import Accepted, judge
from hub.intake import decision
from hub.intake.mqtt import MessageEffects, MessageHandler
from hub.store.state import HubState
from netmesh import wire
from netmesh.cipher import PairwiseKeyCipher
from netmesh.gossip import HEARTBEAT_KEY, GossipStore
from tests.support import builders
from tests.support.builders import HUB, NOW, Device, empty_ledger, enrolled, signed
from tests.support.fleets import received_report

N1, N2 = Device("n1"), Device("n2")


def heartbeats_of(device: Device, count: int, *, by: Device | None = None) -> list[str]:
    """Return a device's first heartbeats, encoded as neighbours forward them."""
    signer = by or device
    own = GossipStore(
        me=device.id,
        cipher=PairwiseKeyCipher(signer.mesh, signer.sign),
        sequence=Random(1).randrange(100),
    )
    gossip = (own.announce(HEARTBEAT_KEY, b"1") for _ in range(count))
    return [sealing.to_text(wire.encode_gossip_entry(each)) for each in gossip]


def state(*envelopes: bytes, hub: str = HUB.public) -> HubState:
    """Return the state of a hub to which n1 and n2 have reported."""
    hub_state = HubState(hub=hub, ledger=empty_ledger())
    for each in (*enrolled(N1, N2), *envelopes):
        verdict = judge(each, hub_state.ledger, NOW)
        assert isinstance(verdict, Accepted), verdict
        hub_state.add_document(verdict)
    hub_state.reports = {each.id: received_report(each) for each in (N1, N2)}
    return hub_state


def decide_and_apply(hub_state: HubState) -> decision.SchedulingDecision:
    decided = decision.compute_scheduling_decision(hub_state, NOW)
    signed_documents = [decision.sign_document(each, HUB) for each in decided.plan.assignments]
    decision.apply_scheduling_decision(hub_state, decided, signed_documents)
    return decided


class FakeHub:
    """A `MessageHandler` with a hub state that knows n1 and n2, and a manual clock."""

    def __init__(self) -> None:
        self.counters: Counter[str] = Counter()
        self.handler = MessageHandler(counters=self.counters)
        self.state = HubState(hub=HUB.public, ledger=empty_ledger())
        self.now = NOW
        for each in enrolled(N1, N2):
            self.add_document(each)

    def add_document(self, data: bytes) -> None:
        verdict = judge(data, self.state.ledger, self.now)
        assert isinstance(verdict, Accepted)
        self.state.add_document(verdict)

    def receive(self, leaf: str, payload: bytes, *, retain: bool = False) -> MessageEffects:
        topic = f"edge/v1/shop/nodes/{leaf}"
        message = MqttMessage(topic=topic, payload=payload, retain=retain)
        return self.handler.receive(self.state, message, self.now)

    def report(self, seq: int = 1, *, retain: bool = False, **changes) -> MessageEffects:
        data = signed(builders.report(N1, seq, **changes))
        return self.receive("n1/report", data, retain=retain)
