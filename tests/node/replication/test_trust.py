"""Data goes only to approved devices, and only an enrolled neighbour can offer any."""

import asyncio
import socket
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from edge import sealing
from edge.encryption.labels import encryption_labels
from edge.errors import WireError
from edge.model import Volume
from edge.model.replication import Replicate
from edge.tools.sim import fleet
from edge.tools.sim.scenario.generators import fake_workload
from edge.trust import Accepted, Ledger, judge
from node.replication.model.lineage import Lineage, Position
from node.replication.model.models import Snapshot, Unit, VolumeSpec
from node.replication.model.orders import SyncOffer
from node.replication.runtime.handshake import Session
from node.replication.site import admission, units
from tests.support import builders, key_slots
from tests.support.key_slots import N1, N2

DEVICES = {e.name: e for e in fleet.device_specs({"a": 4, "b": 1}, {"n4": {"disk": "none"}})}
DB = fake_workload(
    "db", "available", 1, volumes=(Volume(source="data", target="/data"),), replicate=Replicate()
)
UNIT = Unit(id="shop/db.1", slots=("shop/db.1",), volumes=("data",))
SNAPSHOT = Snapshot(unit=UNIT, volumes=(VolumeSpec(name="data"),), lineage=Lineage(), sync=1)


def ledger_of(me, workload=DB):
    """Return a device's documents; n3 has joined, but nobody has approved it."""
    ledger = Ledger(fleet=fleet.FLEET_NAME, anchor=fleet.root_fingerprint(), me=DEVICES[me].id)
    signed = [fleet.signed_trust_document(), *map(fleet.signed_join_token, "ab")]
    signed += [fleet.signed_enrolment_record(e.name, e.site)[1] for e in DEVICES.values()]
    signed += [fleet.signed_device_approval(e) for e in DEVICES.values() if e.name != "n3"]
    for data in (*signed, fleet.signed_deployment("shop", (workload,))[1]):
        verdict = judge(data, ledger, fleet.SIM_START_TIME)
        assert isinstance(verdict, Accepted)
        ledger.record(verdict)
    return ledger


def receivers(workload):
    ledger = ledger_of("n1", workload)
    spec = units.describe_unit(UNIT, ledger.deployments)
    others = (each for each in DEVICES.values() if each.name != "n1")
    return {e.name for e in others if not admission.receiver_refusal(ledger, spec, e.id)}


def test_only_approved_devices_of_the_site_get_data():
    assert receivers(DB) == {"n2", "n4"}


def test_only_devices_that_match_the_placement_rules_get_data():
    assert receivers(replace(DB, require={"disk": "none"})) == {"n4"}


@pytest.mark.parametrize(
    "changes",
    [
        {"volumes": (VolumeSpec(name="other"),)},
        {"volumes": (VolumeSpec(name="other", slot="shop/db.1", path="/data"),)},
        {"unit": replace(UNIT, volumes=("data", "other"))},
        {"unit": replace(UNIT, slots=("shop/db.1", "bank/db.1"))},
        {"unit": replace(UNIT, id="bank/db.1")},
    ],
)
def test_offer_must_stay_within_the_signed_deployment(changes):
    deployments, forged = ledger_of("n2").deployments, replace(SNAPSHOT, **changes)
    assert not admission.offer_problem(units.describe_unit(UNIT, deployments), SNAPSHOT)
    assert admission.offer_problem(units.describe_unit(forged.unit, deployments), forged)


def test_data_descends_only_from_the_syncs_that_it_began_from():
    lineage = Lineage(epoch=1).branch(5, epoch=2, generation=2)
    copies = [Position(1, 5), Position(1, 6), Position(2, 3), Position(2, 4), Position(9, 1)]
    assert [lineage.descends_from(each, 3) for each in copies] == [True, False, True, False, False]


def agent(name, key):
    """Return a device whose ledger lists the key ``bytes([N]) * 32`` for each device nN."""
    ledger = ledger_of(name)
    for device, enrolled in ledger.members.items():
        public = sealing.exchange_public(bytes([int(enrolled.member.name[1:])]) * 32)
        member = replace(enrolled.member, keys=replace(enrolled.member.keys, mesh=public))
        ledger.members[device] = replace(enrolled, member=member)
    identity = SimpleNamespace(mesh=bytes([key]) * 32)
    return SimpleNamespace(ledger=ledger, device=SimpleNamespace(identity=identity))


async def exchange(sender, receiver):
    """Return the offer that the receiver reads, and whether both ends derive the same key."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = socket.create_connection(server.getsockname())
        with client, server.accept()[0] as accepted:
            ours, theirs = Session(sender, client), Session(receiver, accepted)
            offer = SyncOffer(snapshot=SNAPSHOT, mode="snapshot")
            sending = asyncio.create_task(ours.make_offer(receiver.ledger.me, offer))
            try:
                await asyncio.get_running_loop().sock_recv(accepted, 1)
                received = await theirs.read_offer()
                await theirs.answer()
                await sending
            finally:
                sending.cancel()
    return received.snapshot, ours.key("data") == theirs.key("data")


def test_neighbours_agree_on_a_key():
    assert asyncio.run(exchange(agent("n1", 1), agent("n2", 2))) == (SNAPSHOT, True)


@pytest.mark.parametrize(
    ("sender", "receiver"),
    [(("n1", 9), ("n2", 2)), (("n1", 1), ("n2", 9)), (("n5", 5), ("n2", 2))],
    ids=["false-sender", "false-receiver", "another-site"],
)
def test_no_offer_is_read_without_the_enrolled_keys(sender, receiver):
    with pytest.raises(WireError):
        asyncio.run(exchange(agent(*sender), agent(*receiver)))


def site_agent(device, labels, *, has_seal_key=True):
    """Return a device of a site where only n2 may be encrypted; a thief lacks its seal key."""
    ledger = key_slots.site(device, n1={}, n2=labels)
    for each in (N1, N2):
        enrolled = ledger.members[each.id]
        keys = replace(enrolled.member.keys, mesh=sealing.exchange_public(each.sign.seed))
        ledger.members[each.id] = replace(enrolled, member=replace(enrolled.member, keys=keys))
    seal = device.seal if has_seal_key else builders.opening_key("thief")
    identity = SimpleNamespace(mesh=device.sign.seed, seal=seal)
    return SimpleNamespace(ledger=ledger, device=SimpleNamespace(identity=identity))


@pytest.mark.parametrize("direction", [1, -1], ids=["receives", "sends"])
def test_an_encrypted_device_syncs_only_with_its_seal_key(direction):
    encrypted = encryption_labels()
    plain = site_agent(N1, encrypted)
    assert asyncio.run(exchange(*(plain, site_agent(N2, encrypted))[::direction]))[1]
    for thief in (site_agent(N2, encrypted, has_seal_key=False), site_agent(N2, {})):
        with pytest.raises(WireError):
            asyncio.run(exchange(*(plain, thief)[::direction]))


def test_plain_devices_need_no_seal_key_as_in_the_previous_release():
    assert asyncio.run(exchange(site_agent(N1, {}), site_agent(N2, {}, has_seal_key=False)))[1]


def test_a_sender_that_omits_the_seal_keys_can_read_its_refusal():
    async def offer():
        with socket.create_server(("127.0.0.1", 0)) as server:
            client = socket.create_connection(server.getsockname())
            with client, server.accept()[0] as accepted:
                old = Session(site_agent(N1, {}), client)
                receiver = Session(site_agent(N2, encryption_labels()), accepted)
                sending = asyncio.create_task(
                    old.make_offer(N2.id, SyncOffer(snapshot=SNAPSHOT, mode="snapshot"))
                )
                await asyncio.get_running_loop().sock_recv(accepted, 1)
                with pytest.raises(WireError):
                    await receiver.read_offer()
                return await sending

    assert "edgectl upgrade" in asyncio.run(offer()).refusal
