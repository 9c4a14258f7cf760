"""Fuzzes edgectl with a malicious hub: what it trusts, seals, approves and signs.

The hub hides, reorders and invents documents, and misreports devices. edgectl must not seal a
secret to an unauthorised recipient, sign anything that undoes what it has seen, or crash.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, cast

import pytest

from edge import sealing
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.fleet.approval import EnrolledDevice
from edge.ctl.fleet.fleet import Fleet as Opened
from edge.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES, FleetStatus
from edge.ctl.home import trust_store
from edge.ctl.home.contexts import Context
from edge.ctl.home.keys import OperatorKey
from edge.ctl.home.trust_store import TrustStore
from edge.ctl.secrets import eligibility
from edge.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.documents import Node, Revocation, Secret, SecretValue, Voucher
from edge.errors import TrustError
from edge.model import MIB, Facts
from tests.adversary import attack, oracle, victim, world
from tests.adversary.fuzzer import DocumentFuzzer
from tests.adversary.oracle import LedgerOracle
from tests.adversary.world import FAR, NOW, STOLEN_ID, THIRD, VICTIM, Fleet
from tests.support import builders as a

PART = 0.1
ROGUE_DEVICE_RATE = 0.3
"""Share of commands whose hub also presents rogue devices."""
RUNS = 4
"""Consecutive commands per episode; they share a trust store on disk."""
KEY = OperatorKey(
    name="operator",
    public=a.OPERATOR.public,
    seal=a.OPERATOR_SEAL.public,
    signer=a.OPERATOR,
    opener=a.OPERATOR_SEAL,
)
ROGUES = ("rogue", "rogue2", "rogue3", "rogue4")
AUTHORISED = {each.id: each for each in (VICTIM, THIRD, FAR)}
"""Devices that the operator enrolled and has not revoked."""


def rogue_documents() -> dict[str, list[bytes]]:
    """Return documents of validly enrolled attacker devices, by stream prefix.

    One uses a token and an approval from a scoped operator's key, with labels that match every
    deployment. Others use a leaked join file, or a token from an operator who was later removed.
    """
    rogue, *others = (a.Device(name) for name in ROGUES)
    tokens = {"mine": world.LEAKED, "shared": world.SHARED, "gone": world.GONE}
    member = a.member(rogue, voucher="mine")
    joined = [(member, world.LEAKED, rogue)]
    for each, (token, key) in zip(others, tokens.items(), strict=True):
        joined.append((a.member(each, voucher=token), key, each))
    approval = a.node(
        rogue, member=a.digest(member), site="store-7", labels={"role": "sensor"}, scope="seven"
    )
    return {
        "voucher/": [a.signed(world.own_voucher(), world.SEVEN)],
        "member/": [a.signed(each, key, one.sign) for each, key, one in joined],
        "node/": [a.signed(approval, world.SEVEN)],
    }


class MaliciousHub:
    """A fake hub client that mixes genuine, old and forged documents, and hides some."""

    def __init__(self, enemy: DocumentFuzzer, fleet: Fleet, count: int) -> None:
        self.enemy, self.fleet, self.count = enemy, fleet, count
        self.honesty = enemy.rng.choice((1.0, 0.9, 0.5))
        self.shown: list[bytes] = []
        self.posted: list[bytes] = []
        self.plot = rogue_documents() if count and enemy.rng.random() < ROGUE_DEVICE_RATE else {}

    def list_signed_documents(self, prefix: str) -> list[bytes]:
        """Return the documents that it presents for a stream prefix."""
        genuine = [
            data for data in self.fleet.envelopes(prefix) if self.enemy.rng.random() < self.honesty
        ]
        lies = [self.enemy.document() for _ in range(self.count)]
        shown = genuine + lies + self.plot.get(prefix, [])
        if self.honesty < 1.0:
            self.enemy.rng.shuffle(shown)
        self.shown += shown
        return shown

    def get_trusted_key_updates(self, _: int) -> tuple[bytes, ...]:
        """Return newer trust documents, some of the time."""
        return tuple(self.list_signed_documents("trust")) if self.enemy.rng.random() < 0.3 else ()

    def get_restricted_keys(self) -> list[bytes]:
        return self.list_signed_documents("restricted-keys")

    def revisions(self, _: str) -> tuple[()]:
        return ()

    def replicas(self, deployment: str) -> tuple[ReplicaRow, ...]:
        """Report a replica on any device, genuine or not."""
        row = ReplicaRow(
            deployment=deployment,
            workload="web",
            replica="1",
            revision=1,
            node=self.enemy.rng.choice(sorted({*ROGUES, "n1", "n2", "n3"})),
            site="home",
            state="running",
            healthy=True,
        )
        return (row,)

    def submit_signed_documents(self, sealed: list[bytes]) -> tuple[()]:
        """Accept everything."""
        self.posted += sealed
        return ()

    def rows(self, names: list[str]) -> tuple[NodeRow, ...]:
        """Report every device as ready and suitable for every workload."""
        facts = Facts(architecture="amd64", memory=4096 * MIB, cpus=8, disk=2**40)
        return tuple(
            NodeRow(
                name=name,
                id=self.enemy.rng.choice((VICTIM.id, STOLEN_ID, "d-1", "")),
                site=self.enemy.rng.choice(("home", "store-7")),
                labels={"role": "sensor"},
                state="ready",
                facts=facts,
            )
            for name in names
        )


class Command(Opened):
    """An edgectl fleet session with a fixed clock."""

    def now(self) -> float:
        return NOW


def run(folder: Path, hub: MaliciousHub) -> Command:
    """Return a new command that uses the trust store in ``folder``."""
    anchor = a.empty_ledger().anchor
    return Command(
        name="shop",
        context=Context(fleet=a.FLEET, anchor=anchor),
        folder=folder,
        store=trust_store.load(folder, a.FLEET, anchor),
        _hub=cast("Any", hub),
        _operator=KEY,
        _public=KEY.public,
    )


def create_trust_store(fleet: Fleet, folder: Path) -> None:
    """Save a trust store that has seen the fleet's whole history."""
    folder.mkdir()
    seen: TrustStore = trust_store.load(folder, a.FLEET, a.empty_ledger().anchor)
    joined = {"n3": NOW - 8.5 * a.DAY}
    for document, data in list(fleet.said.values()):
        now = joined.get(getattr(document, "name", ""), NOW)
        trust_store.require_verified_document(
            seen.verify_and_store_document(data, now), document.stream
        )
    seen.save()


def confirm_devices(shown: Sequence[EnrolledDevice]) -> bool:
    """Confirm as an operator would after comparing the list with the real devices."""
    return all(each.id in AUTHORISED for each in shown)


def run_operator_tasks(command: Command, hub: MaliciousHub) -> None:
    """Fetch documents, distribute secrets, approve devices and revoke one."""
    with suppress(TrustError):  # a forgery aborts the command with an error
        command.snapshot.trusted_keys()
    command.snapshot.fetch(*DEVICE_DOCUMENT_PREFIXES, "secret/", "deployment/")
    names = sorted({*command.ledger.names, *ROGUES, "n1", "n2"})
    rows = FleetStatus(nodes=hub.rows(names), replicas=())
    distributor = SecretDistributor(
        holders=eligibility.load_eligibility(command, rows, confirm_devices)
    )
    deployments = list(command.ledger.deployments.values())
    makers: list[Callable[[], SecretChanges]] = [distributor.approve_pending_devices]
    makers += [partial(distributor.seal_for_deployment, each) for each in deployments]
    for make in makers:
        with suppress(TrustError):
            made = make().documents
            command.submit_signed_documents(made, [command.sign(one) for one in made])
    version = command.store.next_document_version("revocation")
    held = command.ledger.revocation
    devices = (*(held.devices if held else ()), f"d-{version}")
    with suppress(TrustError):
        command.submit(a.revocation(version, devices=devices))


def check_posted(command: Command, hub: MaliciousHub, revoked: set[str]) -> None:
    """Assert that edgectl signed only what the operator intended."""
    for data in hub.posted:
        document = a.decode_unverified(data)[0]
        match document:
            case Secret():
                check_secret(command, document)
            case Node():
                check_approval(hub, document)
            case Revocation():
                assert revoked <= set(document.devices), "a revocation forgot"
                revoked |= set(document.devices)
            case _:
                raise AssertionError(f"nobody asked for {document.stream}")


def check_approval(hub: MaliciousHub, document: Node) -> None:
    """Assert that only the operator's own devices were approved, unchanged."""
    if document.scope == "seven":  # by a token of that scope: it goes no further
        assert document.site == "store-7"
        return
    assert document.device in AUTHORISED, "a stranger was approved"
    member = world.member_of(AUTHORISED[document.device])
    assert document.labels == labels_of(hub, member.voucher)
    if document.device != THIRD.id:  # whose thief may have exchanged its keys
        assert document.member == a.digest(member)


def check_secret(command: Command, document: Secret) -> None:
    """Assert that a secret has an authorised recipient and the newest value."""
    if document.recipient.startswith("operator:"):
        assert document.recipient == world.OPERATOR
        return
    assert document.recipient in AUTHORISED, "a secret went astray"
    if document.recipient == THIRD.id:
        return  # whose thief may have exchanged the key it was sealed to
    opener = AUTHORISED[document.recipient].seal
    inside = a.decode_unverified(opener.open(sealing.from_text(document.box)))[0]
    versions = [
        version
        for name, version, recipient in command_values(command)
        if (name, recipient) == (document.name, world.OPERATOR)
    ]
    assert document.version == max(versions)
    assert isinstance(inside, SecretValue)
    value = f"{document.name} {document.version}".encode()
    assert inside.value == sealing.to_text(value)


def command_values(command: Command) -> list[tuple[str, int, str]]:
    """Return what this machine knows of secrets sealed to operators."""
    return [
        (name, version, recipient)
        for name, held in command.ledger.secrets.items()
        for recipient, version in held.items()
    ]


def labels_of(hub: MaliciousHub, voucher: str) -> dict[str, str]:
    """Return the labels an operator's token gives."""
    document = a.decode_unverified(hub.fleet.envelopes(f"voucher/{voucher}")[0])[0]
    assert isinstance(document, Voucher)
    return document.labels


def run_episode(fleet: Fleet, folder: Path, rng: Random, count: int) -> None:
    """Run commands against a hub that presents ``count`` forged documents in total."""
    enemy = DocumentFuzzer(
        rng=rng, corpus=[*world.foreign(), *(data for _, data in fleet.said.values())]
    )
    checker = LedgerOracle(fleet=fleet, lets_in=world.MINTING, only_reads=True)
    revoked = {STOLEN_ID}
    own: list[bytes] = []
    for _ in range(RUNS):
        hub = MaliciousHub(enemy, fleet, count // (RUNS * 6))
        command = run(folder, hub)
        run_operator_tasks(command, hub)
        own += hub.posted
        for data in hub.posted:
            fleet.said.setdefault(world.digest(data), (a.decode_unverified(data)[0], data))
        checker.look(command.ledger, hub.shown)
        check_posted(command, hub, revoked)
        command.store.save()


@pytest.mark.timeout(attack.WITHIN)
def test_a_malicious_hub_cannot_make_edgectl_sign_unintended_documents(seed):
    fleet = world.initial_fleet()
    with victim.scratch() as scratch:
        create_trust_store(fleet, scratch / "template")
        world.later(fleet)
        known = dict(fleet.said)
        for number, (rng, count) in enumerate(attack.episodes(seed, "edgectl", PART)):
            folder = victim.copied(scratch / "template", scratch / str(number))
            run_episode(fleet, folder, rng, count)
            fleet.said.clear()
            fleet.said.update(known)


def test_edgectl_signs_documents_for_an_honest_hub(seed, tmp_path):
    """Shows that the test above is not vacuous."""
    fleet = world.initial_fleet()
    create_trust_store(fleet, tmp_path / "memory")
    enemy = DocumentFuzzer(
        rng=Random(seed), corpus=[*world.foreign(), *(data for _, data in fleet.said.values())]
    )
    hub = MaliciousHub(enemy, fleet, 0)
    hub.honesty = 1.0
    command = run(tmp_path / "memory", hub)
    run_operator_tasks(command, hub)
    kinds = {type(a.decode_unverified(data)[0]) for data in hub.posted}
    assert kinds == {Secret, Node, Revocation}
    assert oracle.found_in({world.digest(hub.posted[0])}, hub.posted)
