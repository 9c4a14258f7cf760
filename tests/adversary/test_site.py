"""Fuzzes a device's failover loop with site plans from a compromised hub.

A plan only names a slot's owner; the operator signs what may run in it. Forged plans must not start
anything unsigned or stop a running replica.
"""

import asyncio
from collections.abc import Iterable
from pathlib import Path

import pytest

from edge import envelope
from node.desired.agent import Agent
from node.desired.observed import ObservedState
from node.device.state_files import RunFolder
from node.failover.loop import FailoverLoop
from node.failover.state_store import FailoverStore
from node.lease.guard import LeaseGuard
from tests.adversary import attack, victim, world
from tests.adversary.fuzzer import DocumentFuzzer
from tests.adversary.oracle import DeviceOracle, LedgerOracle
from tests.adversary.world import STOLEN, THIRD, VICTIM, VICTIM_ID, Fleet
from tests.support import builders as a
from tests.support.failover_loop import FakeMesh

PART = 0.1
OURS = ("shop/shop.1", "shop/till.1")
FIXED_REPLICAS = {"web/web.1": 2, "sensor/reader@n1": 1, "db/db.1": 1}


class Clock:
    """A fake monotonic clock that advances one second per step."""

    now = 100.0

    def __call__(self) -> float:
        return self.now


class Victim:
    """A device with failover: two replicas of one movable workload, one here."""

    def __init__(self, fleet: Fleet, folder: Path) -> None:
        """Let the operator deploy, and the honest hub assign."""
        self.clock, run = Clock(), folder / "run"
        self.agent: Agent = victim.enrolled(fleet, folder / "state")
        run.mkdir()
        self.site = FailoverLoop(
            agent=self.agent,
            mesh=FakeMesh(),
            leases=LeaseGuard(run),
            store=FailoverStore(self.agent.device.store.state, RunFolder(run)),
            port=8445,
            clock=self.clock,
            on_desired_change=lambda: None,
            request_report=lambda: None,
            on_owner_change=lambda: None,
            wakeup=asyncio.Event(),
        )
        self._start(OURS)
        self.agent.receive(envelope.bundle([deployed(fleet), assigned()]))
        self.step(20)

    def step(self, count: int = 1) -> None:
        """Run steps of the failover loop."""
        for _ in range(count):
            self.clock.now += 1.0
            self.site.step()
            self._start({*OURS, *self.runs()})

    def _start(self, slots: Iterable[str]) -> None:
        """Mark the containers as running and healthy, so that a plan cannot remove them."""
        healthy = tuple(a.status(slot) for slot in sorted(slots))
        self.agent.observed = ObservedState(busy=frozenset(slots), statuses=healthy)

    def runs(self) -> dict[str, int]:
        """Slot → revision of what should run, held back or not."""
        return {str(slot): each.version for slot, each in self.agent.assigned.items()}


def deployed(fleet: Fleet) -> bytes:
    """Return a deployment with two `available` replicas and one `strict` replica."""
    shop = a.workload("shop", replicas=2, failover="available")
    till = a.workload("till", replicas=1, failover="strict")
    return fleet.say(a.deployment("shop", 1, workloads=(shop, till)))


def assigned() -> bytes:
    """Return the honest hub's assignment."""
    slots = {**FIXED_REPLICAS, **dict.fromkeys(OURS, 1)}
    places = tuple(a.place(slot, version) for slot, version in slots.items())
    return victim.honest_assignment(2, replicas=places)


@pytest.fixture
def fleet() -> Fleet:
    return world.initial_fleet()


@pytest.fixture
def device(fleet: Fleet, tmp_path: Path) -> Victim:
    """A device that holds two slots that may move."""
    made = Victim(fleet, tmp_path)
    assert made.runs() == {**FIXED_REPLICAS, **dict.fromkeys(OURS, 1)}
    return made


def plan(**holders: a.Device) -> bytes:
    """Return a forged plan with a high term; ``shop_shop_2`` means ``shop/shop.2``."""
    slots = (
        a.plan_slot(f"{one}/{two}.{three}", each, term=999)
        for name, each in holders.items()
        for one, two, three in [name.split("_")]
    )
    return victim.honest_plan(7, slots=tuple(slots))


def test_a_forged_plan_stops_no_replica(device):
    """The device keeps its slots, because no peer has claimed them."""
    before = device.runs()
    forged = plan(shop_shop_1=THIRD, shop_till_1=STOLEN, web_web_1=THIRD, db_db_1=THIRD)
    assert device.agent.receive(envelope.bundle([forged]))
    device.step(60)
    assert device.runs() == before


def test_a_plan_starts_nothing_that_was_not_signed(device):
    """Not an extra, deleted, unknown or immovable replica; only the signed second one."""
    before = device.runs()
    slots = ("shop_shop_3", "web_web_2", "old_old_1", "evil_evil_1", "shop_shop_2")
    forged = plan(**dict.fromkeys(slots, VICTIM))
    assert device.agent.receive(envelope.bundle([forged]))
    device.step(60)
    assert device.runs() == {**before, "shop/shop.2": 1}


@pytest.mark.timeout(attack.WITHIN)
def test_a_device_that_takes_over_does_only_what_was_signed(seed):
    """The invariant of `test_node`, with failover enabled."""
    for rng, count in attack.episodes(seed, "site", PART):
        with victim.scratch() as scratch:
            fleet = world.initial_fleet()
            device = Victim(fleet, scratch)
            corpus = [data for _, data in fleet.said.values()]
            corpus += [victim.honest_plan(each) for each in (1, 2, 3)]
            enemy = DocumentFuzzer(rng=rng, corpus=corpus)
            trust = LedgerOracle(fleet=fleet, me=VICTIM_ID, lets_in=world.MINTING)
            checker = DeviceOracle(fleet=fleet, trust=trust)
            checker.look(device.agent, [*corpus, assigned()])
            for _ in range(count):
                document = enemy.document() if rng.random() < 0.5 else enemy.planned()
                device.agent.receive(envelope.bundle([document]))
                device.step()
                checker.look(device.agent, [document])
