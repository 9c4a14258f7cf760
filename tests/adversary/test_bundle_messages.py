"""A hostile neighbour during a rollout from an offline bundle.

It may send any mesh message or gossip entry in its own name. It must not open a wave, make a device
run anything unsigned, or read another device's documents.
"""

import asyncio
from random import Random

import pytest

from edge import envelope
from edge.bundles import layout
from edge.model import Failure
from node.bundles import messages
from node.bundles.context import OFFER_KEY, PROGRESS_KEY
from node.bundles.messages import FileChunk, FileRequest, Offer, Progress
from node.bundles.transfers import MAX_BYTES, FileTransfers
from tests.support import builders as a
from tests.support import bundle_site, virtual_time
from tests.support.bundle_site import DEVICES, Site, export, revision

N1, N2, N3 = DEVICES.values()
PASSED = (a.status("web/web@n1", 2, proved=True),)
FORGED_REPORTS = {
    "signed with its own key": a.signed(a.report(N1, replicas=PASSED), N2.sign),
    "its own, for a wave that it is not in": a.signed(a.report(N2, replicas=PASSED)),
    "under another name": a.signed(a.report(N2, node="n1", replicas=PASSED), N2.sign),
    "from a stranger": a.signed(a.report(a.Device("n9"), node="n1", replicas=PASSED)),
    "not a report": bundle_site.assignment("n3", 2, seq=99),
    "noise": Random(1).randbytes(2000),
}


def take_over(site: Site, content: bytes) -> bundle_site.Node:
    """Make n2 answer every request with ``content``."""
    hostile = site.nodes["n2"]
    for task in hostile.tasks:
        task.cancel()
    hostile.tasks = []
    hostile.receive = FileTransfers(
        send=hostile.send_message,
        read_chunk=lambda _, e: content[e.offset : e.offset + messages.CHUNK_BYTES],
    ).handle_message
    return hostile


@pytest.mark.parametrize("forgery", FORGED_REPORTS)
def test_forged_report_opens_no_wave(tmp_path, forgery):
    async def attack():
        site = Site(tmp_path)
        site.kill("n1")
        hostile = take_over(site, FORGED_REPORTS[forgery])
        hostile.announce(PROGRESS_KEY, messages.encode(Progress("x", "updated", b"1", b"1")))
        site.nodes["n3"].import_bundle(export(tmp_path / "drive", revision()))
        await site.run(40)
        assert not site.nodes["n3"].agent.rollouts.is_catching_up
        assert site.history["n3"] == [1]

    virtual_time.run(attack())


def test_failure_in_another_devices_name_stops_nothing(tmp_path):
    async def attack():
        site = Site(tmp_path)
        failures = (Failure(slot="web/web@n1", deployment="web", version=2),)
        hostile = take_over(site, a.signed(a.report(N1, 99, failures=failures), N2.sign))
        hostile.announce(PROGRESS_KEY, messages.encode(Progress("x", "failed", b"1", b"1")))
        site.nodes["n3"].import_bundle(export(tmp_path / "drive", revision()))
        await site.run(70)
        assert site.history["n1"] == site.history["n3"] == [1, 2]

    virtual_time.run(attack())


@pytest.mark.parametrize("forgery", ["self-signed", "another device's", "noise"])
def test_offered_documents_are_verified(tmp_path, forgery):
    places = (a.place("web/web@n1", 2),)
    forged = a.signed(a.assignment(N1, 9, replicas=places, ahead=True), N2.sign)
    last = forged if forgery == "self-signed" else bundle_site.assignment("n3", 2)
    batches = (envelope.bundle([a.signed(revision()), last]),)
    content = layout.DeviceDocuments(bundle="x", batches=batches, pack_key=bytes(32))
    box = bytes(999) if forgery == "noise" else layout.seal_documents(content, N1.seal.public)

    async def attack():
        site = Site(tmp_path)
        site.kill("n3")
        take_over(site, box).announce(OFFER_KEY, messages.encode(Offer("x", "1")))
        await site.run(20)
        assert messages.decode(site.nodes["n1"].gossip[PROGRESS_KEY], Progress).state == "refused"
        assert site.nodes["n1"].agent.ledger.deployments["web"].version == 1
        assert site.history["n1"] == [1]

    virtual_time.run(attack())


def test_a_device_reads_only_its_own_documents_and_nothing_once_revoked(tmp_path):
    async def attack():
        site, bundle = Site(tmp_path), export(tmp_path / "drive", revision())
        site.kill("n1")
        hostile, holder = take_over(site, b""), site.nodes["n3"]
        client = FileTransfers(send=hostile.send_message, read_chunk=lambda *_: b"")
        hostile.receive = client.handle_message
        holder.import_bundle(bundle)
        await site.run(5)
        own = (bundle.folder / layout.device_file(N2.id)).read_bytes()
        assert await client.fetch(N3.id, "documents") == own
        holder.agent.receive(envelope.bundle([a.signed(a.revocation(devices=(N2.id,)))]))
        assert await client.fetch(N3.id, "documents") == await client.fetch(N3.id, "report") == b""

    virtual_time.run(attack())


def test_endless_file_is_abandoned():
    async def attack():
        offsets = []

        def answer(device, body):
            offsets.append(messages.decode(body, FileRequest).offset)
            chunk = messages.encode(FileChunk("report", offsets[-1], bytes(messages.CHUNK_BYTES)))
            asyncio.get_running_loop().call_soon(client.handle_message, device, chunk)

        client = FileTransfers(send=answer, read_chunk=lambda *_: b"")
        assert await client.fetch("hostile", "report") == b""
        assert max(offsets) <= MAX_BYTES["report"]

    virtual_time.run(attack())


def test_mutated_messages_and_gossip_do_not_stop_the_rollout(tmp_path):
    valid = (
        FileRequest("documents", 0),
        FileRequest("report", 512),
        FileChunk("report", 0, bytes(100)),
        Offer("x", "1"),
        Progress("x", "updated", b"1", b"1"),
    )

    async def attack():
        site, rng = Site(tmp_path), Random(1)
        hostile = take_over(site, b"junk")
        site.nodes["n3"].import_bundle(export(tmp_path / "drive", revision()))
        for _ in range(500):
            body = bytearray(messages.encode(rng.choice(valid)))
            body[rng.randrange(len(body))] = rng.randrange(256)
            site.nodes[rng.choice(["n1", "n3"])].receive(N2.id, bytes(body))
            hostile.announce(rng.choice([OFFER_KEY, PROGRESS_KEY]), bytes(body[:128]))
            await site.run(0.1)
        await site.run(40)
        assert site.history["n1"] == site.history["n3"] == [1, 2]

    virtual_time.run(attack())
