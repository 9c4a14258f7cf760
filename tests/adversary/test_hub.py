"""An honest hub among enemies: what it takes over HTTPS and over MQTT.

Here the enemy is everybody but the hub itself (though he has a key of it): the broker,
stolen devices, removed, expired and scoped operators, the holder of a leaked token.
"""

from collections import Counter
from random import Random

import pytest

from edge.mqtt.events import MqttMessage
from edge.sealing import SigningKey
from edge.trust import Accepted, Ledger, Refused, judge, withheld
from edge.trust.verdict import RejectReason
from hub.intake import bundles
from hub.intake.mqtt import MessageHandler
from hub.store.state import HubState
from tests.adversary import attack, world
from tests.adversary.enemy import Enemy
from tests.adversary.watch import Watch
from tests.adversary.world import NOW, Fleet
from tests.support import builders as a

PART = 0.45
REASONS = frozenset(RejectReason.__args__)
LEAVES = ("report", "report", "status", "event", "telemetry/system", "x")


def honest(fleet: Fleet) -> Ledger:
    """Return what a hub holds that was there from the first day."""
    ledger = a.empty_ledger()
    joined = {"n3": NOW - 8.5 * a.DAY}
    for document, data in list(fleet.said.values()):
        now = joined.get(getattr(document, "name", ""), NOW)
        verdict = judge(data, ledger, now)
        assert not isinstance(verdict, Refused), verdict
        if isinstance(verdict, Accepted):
            ledger.record(verdict)
    return ledger


def handed_in(state: HubState, data: bytes) -> None:
    """Hand a document in over HTTPS; a refusal has a name and a short sentence."""
    refused = bundles.accept_bundle(state, [data], NOW).refused
    if refused is not None:
        assert refused.reason in REASONS
        assert refused.problem.isprintable()
        assert len(refused.problem) < 500


def published(state: HubState, hearing: MessageHandler, rng: Random, data: bytes) -> None:
    """Publish a document on a node's topic, as the owner of the broker may."""
    node = rng.choice(("n1", "n2", "n3", "n7", "rogue", "+", "../n1"))
    topic = f"edge/v1/shop/nodes/{node}/{rng.choice(LEAVES)}"
    message = MqttMessage(topic=topic, payload=data, retain=rng.random() < 0.5)
    hearing.receive(state, message, NOW)


def newcomer(token: str, key: SigningKey) -> bytes:
    """Return the first word of a device that the enemy invented."""
    device = a.Device(f"by-{token}")
    return a.signed(a.member(device, voucher=token), key, device.sign)


def test_tokens_of_a_removed_operator_let_nobody_in():
    """A file that leaked does as long as it is open; its devices get no secrets."""
    state = HubState(hub=a.HUB.public, ledger=honest(world.founded()))
    for token, key, result in (
        ("gone", world.GONE, "voucher-closed"),
        ("leaked", world.LEAKED, "voucher-closed"),
        ("shared", world.SHARED, ""),
    ):
        refused = bundles.accept_bundle(state, [newcomer(token, key)], NOW).refused
        assert (refused.reason if refused else "") == result
        if not refused:
            found = withheld(state.ledger, "web/token", a.Device(f"by-{token}").id)
            assert found
            assert found.reason == "wrong-member"


def attacked(fleet: Fleet, rng: Random, count: int) -> None:
    """Attack a hub from both sides."""
    state = HubState(hub=a.HUB.public, ledger=honest(fleet))
    hearing = MessageHandler(counters=Counter())
    look = Watch(fleet=fleet, lets_in=frozenset({"shared"}))
    look.look(state.ledger, [])
    corpus = [*world.foreign(), *(data for _, data in fleet.said.values())]
    enemy = Enemy(rng=rng, corpus=corpus)
    for _ in range(count):
        data = enemy.document()
        if rng.random() < 0.8:
            handed_in(state, data)
        else:
            published(state, hearing, rng, data)
        look.look(state.ledger, [data])
    named = {key.partition(": ")[2] for key in hearing.counters}
    assert named <= REASONS | {"wrong-topic", "too-many"}


@pytest.mark.timeout(attack.WITHIN)
def test_a_hub_holds_only_what_somebody_had_the_right_to_say(seed):
    """No head moves back, and none moves by a key that has no say."""
    fleet = world.founded()
    honest(fleet)
    for rng, count in attack.episodes(seed, "hub", PART):
        attacked(fleet, rng, count)
