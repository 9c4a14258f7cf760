"""The oracle catches a mutation of each invariant in ARCHITECTURE.md that a simulation shows.

Simulated fleets have no deploy keys, older releases, foreign containers or oversized input.
"""

from collections.abc import Callable
from functools import partial

import pytest
from msgspec.structs import replace

from edge import documents, envelope, sealing
from edge.tools.ctl.waiting.receipts import Receipts
from edge.tools.sim import fleet, network
from edge.tools.sim.device.disk import SimDisk
from edge.tools.sim.device.volumes import SimStorage
from edge.tools.sim.results import runner
from edge.tools.sim.scenario import generators
from edge.tools.sim.scenario.manifests import SimManifest
from node.failover import restarts
from node.failover.state_machine import FailoverStateMachine
from node.lease import holder
from node.reconcile import holds
from node.reconcile.core import ReconcilerCore
from node.replication.model.models import VolumeSpec
from node.replication.rules import constraints, divergence
from node.rollout import revision_choice
from tests.sim import data_helpers
from tests.sim.combined import scenario
from tests.sim.combined.failures import Rule
from tests.sim.combined.script import Command, Fault, Step, Wait
from tests.sim.enumeration import cases
from tests.sim.enumeration.transitions import (
    CANARY,
    DATA,
    DATABASE,
    NEW,
    OLD,
    SECRET,
    STRICT,
    VOLUME,
    deploy,
    set_secret,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
POWER_CUT = Fault(at=25.0, kind="kill", node="n1", seconds=12.0, awaits_recovery=True)
SPLIT = Fault(
    at=25.0,
    kind="cut",
    seconds=25.0,
    pairs=network.links_of_host("n1", [*cases.ROLES, network.BROKER]),
)


@pytest.fixture
def mutate(monkeypatch) -> Callable[..., None]:
    """Return a function that replaces a function. The replacement also gets the original."""

    def wrap(owner: object, name: str, replacement: Callable[..., object]) -> None:
        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *a, **k: replacement(original, *a, **k))

    return wrap


@pytest.fixture
def assert_caught(monkeypatch) -> Callable[..., None]:
    """Return a check that some steps break a rule with the mutations, and none without them."""

    def check(rule: str, *steps: Step) -> None:
        script = replace(cases.FLEET, steps=steps)
        problems = scenario.play(script).problems
        assert any(each.startswith(rule) for each in problems), problems
        monkeypatch.undo()
        assert not scenario.play(script).problems

    return check


def forge(document: documents.Document, signer: str) -> bytes:
    """Return a document that names a trusted key, but is signed with another one."""
    wrong = fleet.signing_key("stranger")
    signed = documents.sign(document, wrong)
    return signed.replace(wrong.public.encode(), fleet.signing_key(signer).public.encode())


@pytest.mark.parametrize("signer", ["operator", "hub"])
@pytest.mark.parametrize("is_mutated", [False, True])
def test_device_needs_both_signatures(monkeypatch, signer: str, is_mutated: bool) -> None:
    workload = generators.fake_workload("db", "none", 1)
    world = data_helpers.run_site(SimManifest(name="db", workloads=(workload,)), until=15)
    if is_mutated:
        monkeypatch.setattr(sealing, "is_signed", lambda *_: True)
    if signer == "operator":
        revision, _ = fleet.signed_deployment("db", (replace(workload, env={"A": "b"}),), 2)
        world.hub.submit(forge(revision, signer))
    else:
        world.network.cut_links(network.links_of_host(network.HUB, [network.BROKER]))
        daemon = world.nodes[data_helpers.running(world)[0]].daemon
        current = daemon.context.disk.document(f"assignment/{daemon.context.spec.id}")
        (other,) = (each for each in world.nodes.values() if each.daemon is not daemon)
        copied = replace(current, node=other.name, device=other.spec.id, seq=current.seq + 9)
        revision = fleet.sign_as_operator(world.monitor.signed["db", 1])
        batch = envelope.bundle([revision, forge(copied, signer)])
        other.daemon.thread.after(0.0, partial(other.daemon.hub.receive_documents, batch))
    assert bool(runner.check_invariants(world.run_for(15))) == is_mutated


def test_revisions_are_stored(mutate, assert_caught) -> None:
    def save_only_the_first(save, disk, verdicts, ledger) -> None:
        if all(each.version == 1 for each in ledger.deployments.values()):
            save(disk, verdicts, ledger)

    mutate(SimDisk, "save_documents", save_only_the_first)
    assert_caught(Rule.SAFETY, deploy(db=OLD), replace(deploy(db=NEW), at=15.0), POWER_CUT)


def test_secrets_stay_in_memory(mutate, assert_caught) -> None:
    def open_and_cache(open_secrets, core, replica) -> dict[str, bytes]:
        values = open_secrets(core, replica)
        core.agent.device.store.write_synced("secret-cache", b"".join(values.values()))
        return values

    mutate(ReconcilerCore, "open_secrets", open_and_cache)
    assert_caught(Rule.LEAK, set_secret("value 0"), deploy(db=OLD | SECRET))


def test_containers_survive_a_daemon_restart(mutate, assert_caught) -> None:
    mutate(restarts, "grace_period", lambda *_: 1)
    restart = Fault(at=25.0, kind="slow-restart", node="n1", seconds=8.0, value=8.0)
    assert_caught(Rule.DISRUPTION, deploy(db=OLD | STRICT), restart)


def test_takeover_needs_a_failure(mutate, assert_caught) -> None:
    def is_orphan(_, machine, inputs, slot, now) -> bool:
        owner = machine.ownership.owners.get(slot)
        return now > 20 and owner is not None and owner.device != machine.me and owner.term == 1

    mutate(FailoverStateMachine, "_is_orphan", is_orphan)
    assert_caught(Rule.DISRUPTION, deploy(db=OLD), Wait(at=25.0))


@pytest.mark.parametrize("workload", [OLD, DATABASE])
def test_takeover_happens_during_the_outage(mutate, assert_caught, workload) -> None:
    mutate(FailoverStateMachine, "_is_orphan", lambda *_: False)
    assert_caught(Rule.LASTING_OUTAGE, deploy(db=workload), POWER_CUT)


def test_strict_replica_needs_a_majority(mutate, assert_caught) -> None:
    mutate(holder, "quorum_size", lambda *_: 1)
    assert_caught(f"{Rule.SAFETY}: at-most-once", deploy(db=OLD | STRICT), SPLIT)


def test_replica_starts_only_with_the_original(mutate, assert_caught) -> None:
    mutate(holds, "_start_holds", lambda *_: ())
    mutate(constraints, "limit_failover", lambda _, _units, inputs, _owners: (inputs, frozenset()))
    patient = OLD | VOLUME | {"replicate": {"every": "10s", "failover_after": "10s"}}
    assert_caught(f"{Rule.SAFETY}: empty-start", deploy(db=patient), POWER_CUT)


def test_data_is_overwritten_only_by_its_descendant(mutate, assert_caught) -> None:
    def ignore_later_writes(proceed, inputs, record, result):
        common = record.history.divergence.common
        unchanged = replace(common, volumes=(VolumeSpec(name="data"),))
        return proceed(inputs, record, replace(result, snapshot=unchanged))

    mutate(divergence, "after_comparison", ignore_later_writes)
    copies = OLD | VOLUME | {"replicate": DATA["replicate"] | {"copies": 2}}
    assert_caught(f"{Rule.SAFETY}: overwritten", deploy(db=copies), SPLIT, Wait(at=70.0))


def test_diverged_data_is_kept(mutate, assert_caught) -> None:
    mutate(SimStorage, "set_aside", lambda *_: None)
    assert_caught(f"{Rule.SAFETY}: destroyed", deploy(db=OLD | DATA), SPLIT)


def test_takeover_keeps_the_revision(mutate, assert_caught) -> None:
    mutate(revision_choice, "recorded_revision", lambda *_: 0)
    mutate(revision_choice, "data_revision", lambda *_: 0)
    canary = {"rollout": CANARY["rollout"] | {"healthy_for": "30s"}}
    update = replace(deploy(canary, db=NEW | DATA), at=15.0)
    assert_caught(Rule.OLD_REVISION, deploy(db=OLD | DATA), update, replace(POWER_CUT, at=42.0))


def test_move_needs_a_receipt(mutate, assert_caught) -> None:
    mutate(Receipts, "missing", lambda *_: iter(()))
    move = Command(at=POWER_CUT.at, line="move shop/db.1 --to n2 --timeout 60s")
    assert_caught(Rule.FALSE_SUCCESS, deploy(db=OLD | DATA), move, POWER_CUT)
