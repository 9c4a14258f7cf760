"""Fuzzes an honest hub over HTTPS and MQTT.

The attacker controls the broker, stolen devices, the keys of removed, expired and scoped operators,
a leaked token, and a key of the hub.
"""

from collections import Counter
from random import Random

import pytest

from edge.mqtt import compression
from edge.mqtt.events import MqttMessage
from edge.sealing import SigningKey
from edge.trust import Accepted, Ledger, Refused, judge, withheld
from edge.trust.verdict import RejectReason
from hub.intake import bundles
from hub.intake.mqtt import MessageHandler
from hub.store.state import HubState
from tests.adversary import attack, world
from tests.adversary.fuzzer import DocumentFuzzer
from tests.adversary.oracle import LedgerOracle
from tests.adversary.world import NOW, Fleet
from tests.support import builders as a

PART = 0.45
REASONS = frozenset(RejectReason.__args__)
LEAVES = ("report", "report", "status", "event", "telemetry/system", "x")


def honest_ledger(fleet: Fleet) -> Ledger:
    """Return the ledger of a hub that has seen the fleet's whole history."""
    ledger = a.empty_ledger()
    joined = {"n3": NOW - 8.5 * a.DAY}
    for document, data in list(fleet.said.values()):
        now = joined.get(getattr(document, "name", ""), NOW)
        verdict = judge(data, ledger, now)
        assert not isinstance(verdict, Refused), verdict
        if isinstance(verdict, Accepted):
            ledger.record(verdict)
    return ledger


def submit(state: HubState, data: bytes) -> None:
    """Submit a document; a rejection must have a reason code and a short message."""
    refused = bundles.verify_and_apply_documents(state, [data], NOW).first_refusal
    if refused is not None:
        assert refused.reason in REASONS
        assert refused.problem.isprintable()
        assert len(refused.problem) < 500


def publish(state: HubState, handler: MessageHandler, rng: Random, data: bytes) -> None:
    """Publish a document on a node's topic, as the owner of the broker may."""
    node = rng.choice(("n1", "n2", "n3", "n7", "rogue", "+", "../n1"))
    topic = f"edge/v1/shop/nodes/{node}/{rng.choice(LEAVES)}"
    payload = compression.compress(data) if rng.random() < 0.5 else data
    message = MqttMessage(topic=topic, payload=payload, retain=rng.random() < 0.5)
    handler.receive(state, message, NOW)


def rogue_member(token: str, key: SigningKey) -> bytes:
    """Return the member document of a device that the attacker created."""
    device = a.Device(f"by-{token}")
    return a.signed(a.member(device, voucher=token), key, device.sign)


def test_a_removed_operators_token_enrols_no_device():
    """A leaked token works while it is open, but its devices get no secrets."""
    state = HubState(hub=a.HUB.public, ledger=honest_ledger(world.initial_fleet()))
    for token, key, result in (
        ("gone", world.GONE, "voucher-closed"),
        ("leaked", world.LEAKED, "voucher-closed"),
        ("shared", world.SHARED, ""),
    ):
        refused = bundles.verify_and_apply_documents(
            state, [rogue_member(token, key)], NOW
        ).first_refusal
        assert (refused.reason if refused else "") == result
        if not refused:
            found = withheld(state.ledger, "web/token", a.Device(f"by-{token}").id)
            assert found
            assert found.reason == "wrong-member"


def run_episode(fleet: Fleet, rng: Random, count: int) -> None:
    """Send mutated documents over both HTTPS and MQTT."""
    state = HubState(hub=a.HUB.public, ledger=honest_ledger(fleet))
    handler = MessageHandler(counters=Counter())
    checker = LedgerOracle(fleet=fleet, lets_in=frozenset({"shared"}))
    checker.look(state.ledger, [])
    corpus = [*world.foreign(), *(data for _, data in fleet.said.values())]
    enemy = DocumentFuzzer(rng=rng, corpus=corpus)
    for _ in range(count):
        data = enemy.document()
        if rng.random() < 0.8:
            submit(state, data)
        else:
            publish(state, handler, rng, data)
        checker.look(state.ledger, [data])
    named = {key.partition(": ")[2] for key in handler.counters}
    assert named <= REASONS | {"wrong-topic", "too-many"}


@pytest.mark.timeout(attack.WITHIN)
def test_the_hub_stores_only_authorised_documents(seed):
    """No stream is rolled back, or advanced by an unauthorised key."""
    fleet = world.initial_fleet()
    honest_ledger(fleet)
    for rng, count in attack.episodes(seed, "hub", PART):
        run_episode(fleet, rng, count)
