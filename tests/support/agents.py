"""A device's real agent on a real state folder, and the documents that the hub sends to it."""

import os

import pytest

from edge import documents
from node.desired.agent import Agent
from node.desired.site_decision import FailoverDecision
from node.device import device as devices
from node.device import identity, journal
from node.device.device import Device
from node.settings import Settings
from tests.support import builders as a

KEYS = "keys.json"


@pytest.fixture
def folder(tmp_path):
    """Return the state folder of a device that enrolled as n1."""
    (tmp_path / "anchor").write_text(f"shop {a.empty_ledger().anchor}\n")
    keys = identity.create(tmp_path / KEYS, os.urandom)
    device = reopen_device(tmp_path)
    member = documents.Member(
        fleet=a.FLEET, device=keys.device, name="n1", version=1, voucher="v1", keys=keys.public
    )
    signed = documents.sign(member, a.JOIN, keys.sign)
    for each in (a.signed(a.trusted()), a.signed(a.voucher()), signed):
        verdict = a.trust.judge(each, device.ledger, a.NOW)
        device.ledger.record(verdict)
        device.store.save_documents([verdict], device.ledger)
    return tmp_path


def reopen_device(folder) -> Device:
    settings = Settings(state=folder)
    return devices.open_device_state(settings, None, os.urandom, lambda: a.NOW)


class AllPermits(frozenset):
    """A set that contains every update permit."""

    def __contains__(self, _):
        return True


ALONE = FailoverDecision(permits=AllPermits())
"""A site decision that permits every update."""


def agent(folder, site: FailoverDecision = ALONE) -> Agent:
    """Return the agent of a freshly started daemon."""
    log = journal.load(folder / "events.jsonl")
    return Agent(device=reopen_device(folder), journal=log, facts=a.facts(), site_decision=site)


def assigned(node: Agent, *places: object, seq: int = 1) -> bytes:
    """Return the hub's assignment to this device."""
    document = documents.Assignment(
        fleet=a.FLEET,
        node="n1",
        device=node.device.identity.device,
        generation=1,
        term=1,
        seq=seq,
        replicas=tuple(places),
    )
    return a.signed(document)


def sealed_for(
    node: Agent, name: str = "sensor/token", value: bytes = b"hunter2", version: int = 1
) -> bytes:
    """Return a secret sealed to this very device."""
    me = node.device.identity
    inside = documents.SecretValue(
        fleet=a.FLEET,
        name=name,
        version=version,
        recipient=me.device,
        value=a.sealing.to_text(value),
    )
    sealed = a.sealing.seal(me.seal.public, documents.sign(inside, a.OPERATOR))
    outside = documents.Secret(
        fleet=a.FLEET,
        name=name,
        version=version,
        recipient=me.device,
        box=a.sealing.to_text(sealed),
        issued_at=a.NOW,
    )
    return a.signed(outside)
