"""Failover's hands: written before acted on, the same after a restart."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from edge import envelope
from edge.errors import RuntimeFailure, StoreError
from edge.names import Slot
from netmesh.view import MeshView, Peer, Roster
from node.desired.decide import SiteDecision
from node.desired.observed import ObservedState
from node.failover import claims
from node.failover.loop import FailoverLoop
from node.failover.owners import SlotOwner
from node.failover.reporting import podman_faults
from node.failover.state_store import STATE_FILE, FailoverStore
from node.lease import protocol
from node.lease.guard import LeaseGuard
from node.lease.protocol import LeaseGranted, LeaseRequest
from tests.node.desired.test_agent import agent, assigned, folder
from tests.support import builders as a

__all__ = ["folder"]
SLOT = Slot("web/web.1")
N2 = a.Device("n2")
MOVABLE = a.workload(failover="available")


class FakeMesh:
    """Remembers what was said, and shows what the test wants."""

    def __init__(self) -> None:
        """Begin alone."""
        self.view = MeshView(at=0.0)
        self.roster = Roster()
        self.announced: dict[str, bytes] = {}
        self.told: list[tuple[str, bytes]] = []
        self.has_left = False

    def set_roster(self, roster: Roster) -> None:
        """Take the roster."""
        self.roster = roster

    def announce(self, key: str, body: bytes) -> None:
        """Remember a rumour."""
        self.announced[key] = body

    def withdraw(self, key: str) -> None:
        """Forget a rumour."""
        self.announced.pop(key, None)

    def send_message(self, device: str, body: bytes) -> None:
        """Remember a message."""
        self.told.append((device, body))

    def leave(self) -> None:
        """Remember the goodbye."""
        self.has_left = True


Start = Callable[[], FailoverLoop]


@pytest.fixture
def start(folder: Path, tmp_path: Path) -> Start:
    """Start the daemon's part again and again on one disk."""
    run = tmp_path / "run"
    run.mkdir()

    def site() -> FailoverLoop:
        device = agent(folder, SiteDecision())
        return FailoverLoop(
            agent=device,
            mesh=FakeMesh(),
            leases=LeaseGuard(run),
            store=FailoverStore(device.device.store.folder, run),
            port=8445,
            clock=lambda: made_at[0],
            on_desired_change=lambda: None,
            request_report=lambda: None,
            on_owner_change=lambda: None,
            wakeup=asyncio.Event(),
        )

    made_at[0] = 100.0
    return site


made_at = [100.0]


def give(site: FailoverLoop, **workload: Any) -> None:
    """Assign the slot to this device."""
    shape = a.workload(failover="available", **workload)
    document = a.signed(a.deployment(workloads=(shape,)))
    assert site.agent.receive(envelope.bundle([document, assigned(site.agent, a.place(SLOT))]))


def test_idle_turns_write_no_file(start: Start, folder: Path, tmp_path: Path) -> None:
    """Flash wears by what is written: an hour in which nothing happens costs none."""
    site = start()
    give(site)

    def pass_time(seconds: float) -> None:
        end = made_at[0] + seconds
        while made_at[0] < end:
            made_at[0] = max(site.step(), made_at[0] + 0.01)

    def written() -> dict[Path, tuple[int, int]]:
        found = (*folder.rglob("*"), *tmp_path.rglob("*"))
        return {path: (path.stat().st_ino, path.stat().st_mtime_ns) for path in found}

    pass_time(60.0)
    assert site.agent.site_decision.ownership.ours == {SLOT: 1}
    before = written()
    pass_time(3600.0)
    assert written() == before


def test_device_alone_starts_what_it_was_given_after_it_listened(start: Start) -> None:
    """It may have been taken over while this device was away."""
    site = start()
    give(site)
    site.step()
    assert "hearing" not in "".join(each.waits_for for each in site.agent.replicas())
    assert site.agent.site_decision.ownership.ours == {SLOT: 1}


def test_claim_is_announced_and_withdrawn(start: Start) -> None:
    """Neighbours hear of it once, not with every turn."""
    site = start()
    give(site)
    site.step()
    mesh = site.mesh
    assert isinstance(mesh, FakeMesh)
    said = claims.decode("d-x", SLOT, mesh.announced[SLOT])
    assert said is not None
    assert (said.term, said.state) == (1, "starting")
    mesh.announced.clear()
    site.step()
    assert not mesh.announced


def test_a_podman_that_does_not_work_is_told_to_the_neighbours(start: Start) -> None:
    """They choose somebody else for what a lost device ran, until it works."""
    site = start()
    well = site.agent.facts
    said = {}
    for each in ("no podman", ""):
        site.agent.facts = msgspec.structs.replace(well, trouble=each)
        site.step()
        assert isinstance(site.mesh, FakeMesh)
        said[each] = site.mesh.announced.get(podman_faults.GOSSIP_KEY)
    assert said == {"no podman": b"no podman", "": None}


def test_takeover_is_on_disk_before_it_is_acted_on(start: Start) -> None:
    """And survives a restart: the term never goes back."""
    site = start()
    give(site)
    site.failover.ownership.update_owner(SLOT, N2.id, 4)
    peer = Peer(device=N2.id, name="n2", state="alive", since=0.0)
    site.mesh.view = MeshView(at=100.0, peers={N2.id: peer})
    site.step()
    assert not site.agent.replicas()
    assert (site.agent.device.store.folder / STATE_FILE).exists()
    again = start()
    assert again.failover.ownership.holder(SLOT) == N2.id
    assert again.failover.ownership.term(SLOT) == 4


def test_slot_of_another_is_not_refused_as_taken_away(start: Start) -> None:
    """The hub may know less, or more, than the site has settled."""
    site = start()
    give(site)
    site.step()
    site.failover.ownership.update_owner(SLOT, N2.id, 2)
    site.step()
    empty = assigned(site.agent, seq=2)
    site.agent.receive(envelope.bundle([empty]))
    assert not site.agent.replicas()
    assert not site.agent.intake.refusals["assignment: takes-away"]


def test_people_see_who_holds_a_slot_although_nothing_changes_here(start: Start) -> None:
    """What neighbours settle among themselves is no news for the hub, and shown."""
    site = start()
    give(site)
    site.failover.ownership.update_owner(SLOT, N2.id, 4)
    site.step()
    heard: list[str] = []
    site.on_owner_change, site.request_report = (
        lambda: heard.append("people"),
        lambda: heard.append("hub"),
    )
    site.failover.ownership.update_owner(SLOT, N2.id, 5)
    site.step()
    site.step()
    assert heard == ["people"]


def test_damaged_memory_is_told_and_begun_anew(start: Start) -> None:
    """Terms come back with the plan and the claims."""
    site = start()
    give(site)
    site.step()
    path = site.agent.device.store.folder / STATE_FILE
    path.write_bytes(b"{" + path.read_bytes())
    again = start()
    assert not again.failover.ownership.owners
    assert any(each.kind == "damaged" for each in again.agent.journal.events)


def test_promise_outlives_the_daemon_and_not_the_reboot(start: Start, tmp_path: Path) -> None:
    """After a restart the voter still knows; after a reboot it abstains."""
    site = start()
    me = site.failover.me
    site.failover.voter.set_voters(1, [me, N2.id, "d-3"], 0.0)
    made_at[0] = 120.0  # a first start knows no more than a reboot: it abstained
    site.receive([(N2.id, protocol.encode(LeaseRequest(SLOT, 1, 8.0, 1, 1)))])
    assert not site.wakeup.is_set()  # the answer needed no turn
    mesh = site.mesh
    assert isinstance(mesh, FakeMesh)
    assert protocol.decode(mesh.told[0][1]) == LeaseGranted(SLOT, 1, 1)
    again = start()
    assert again.failover.voter.promises[SLOT].device == N2.id
    (tmp_path / "run" / "promises.json").unlink()
    booted = start()
    assert not booted.failover.voter.promises
    assert booted.failover.voter.abstains_since == 120.0
    assert booted.failover.voter.longest_lease == 8.0
    assert booted.failover.voter.terms[SLOT] == (1, N2.id)


def test_promise_to_ourselves_outlives_the_daemon(start: Start) -> None:
    """Or it would be given to another while our container runs on."""
    site = start()
    me = site.failover.me
    made_at[0] = 120.0
    site.step()
    site.failover.voter.set_voters(1, [me], 0.0)
    site.failover.voter.receive(LeaseRequest(SLOT, 1, 8.0, 1, 1), me, 120.0)
    site.step()
    again = start()
    assert again.failover.voter.promises[SLOT].device == me


def test_daemon_that_promised_nothing_abstains_at_each_start(start: Start) -> None:
    """It died while it abstained after a reboot: what it promised before is unknown."""
    site = start()
    site.step()
    made_at[0] = 101.0
    again = start()
    assert again.failover.voter.abstains_since == 101.0


def strict(start: Start, monkeypatch: pytest.MonkeyPatch) -> FailoverLoop:
    """A device that alone votes, with the lease of its ``strict`` slot, and a guard."""
    site = start()
    shape = a.workload(failover="strict", lease=8.0)
    document = a.signed(a.deployment(workloads=(shape,)))
    assert site.agent.receive(envelope.bundle([document, assigned(site.agent, a.place(SLOT))]))
    made_at[0] = 120.0
    site.failover.voter.set_voters(1, [site.failover.me], 0.0)
    site.step()
    monkeypatch.setattr(site.leases, "ensure_running", lambda _: None)
    monkeypatch.setattr(site.leases, "is_guarded", lambda _: True)
    monkeypatch.setattr(site.leases, "has_seen", lambda _: True)
    return site


async def inspect(container: str) -> tuple[str, Path]:
    """What Podman says of a container."""
    return container, Path("/run/pid")


def test_strict_replica_starts_under_a_lease_that_the_guard_knows(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Written before it starts."""
    site = strict(start, monkeypatch)
    site.leases.folder.mkdir()
    asyncio.run(site.admit(SLOT, "c1", inspect))
    assert site.leases.read_all()[SLOT].deadline == 126.5


def test_strict_replica_does_not_start_when_its_lease_ends_meanwhile(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Podman or the guard took their time."""
    site = strict(start, monkeypatch)

    async def slow(container: str) -> tuple[str, Path]:
        made_at[0] = 127.0
        return await inspect(container)

    with pytest.raises(RuntimeFailure, match="its lease has expired"):
        asyncio.run(site.admit(SLOT, "c1", slow))
    assert not site.leases.read_all()


def test_strict_replica_does_not_start_when_the_guard_is_late(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its lease may be another one's by then."""
    site = strict(start, monkeypatch)

    def late(_: float) -> bool:
        made_at[0] = 127.0
        return True

    monkeypatch.setattr(site.leases, "has_seen", late)
    site.leases.folder.mkdir()
    with pytest.raises(RuntimeFailure, match="its lease has expired"):
        asyncio.run(site.admit(SLOT, "c1", inspect))


async def test_who_was_answered_sleeps_on(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    """A request that is not answered is sent again after half a second."""
    site = strict(start, monkeypatch)
    site.failover.voter.set_voters(2, [site.failover.me, N2.id, "d-3"], 120.0)
    made_at[0] = 123.0
    working = asyncio.create_task(site.run())
    await asyncio.sleep(0)
    assert isinstance(site.mesh, FakeMesh)
    asked = protocol.decode(site.mesh.told[-1][1])
    assert isinstance(asked, LeaseRequest)
    assert wakes_within(site) <= protocol.RESEND_INTERVAL
    site.receive([(N2.id, protocol.encode(LeaseGranted(SLOT, asked.term, asked.round)))])
    assert wakes_within(site) > 2.0
    working.cancel()


def wakes_within(site: FailoverLoop) -> float:
    """In how many seconds the site looks after its leases again."""
    alarm = site._sleep  # noqa: SLF001 - nobody else knows
    at = alarm.when() if alarm else None
    assert at is not None
    return at - asyncio.get_running_loop().time()


def test_deaths_are_told_and_passing_suspicions_are_not(start: Start) -> None:
    """Every death is a suspicion first."""
    site = start()
    for state in ("alive", "suspect", "alive", "suspect", "dead"):
        peer = Peer(device=N2.id, name="n2", state=state)
        site.mesh.view = MeshView(at=100.0, peers={N2.id: peer})
        site.step()
    kinds = [each.kind for each in site.agent.journal.events if each.subject == "n2"]
    assert kinds == ["alive", "dead"]


def test_leaving_device_says_so(start: Start) -> None:
    """Its neighbours begin at once."""
    site = start()
    site.leave()
    site.step()
    assert isinstance(site.mesh, FakeMesh)
    assert site.mesh.has_left
    assert site.has_handed_over


def test_leaving_device_waits_until_its_own_copy_has_stopped(start: Start) -> None:
    """A shutdown that went on at once would cut it off."""
    site = start()
    site.leave()
    site.step()
    site.failover.ownership.owners[SLOT] = SlotOwner(device=N2.id, term=2)
    site.agent.observed = ObservedState(busy=frozenset({SLOT}))
    assert not site.has_handed_over
    site.agent.observed = ObservedState()
    assert site.has_handed_over


def test_no_promise_leaves_that_could_not_be_kept(start: Start, tmp_path: Path) -> None:
    """The folder in memory is full: the voter says nothing, and the daemon lives."""
    site = start()
    site.failover.voter.set_voters(1, [site.failover.me, N2.id, "d-3"], 0.0)
    made_at[0] = 120.0
    (tmp_path / "run").rename(tmp_path / "away")
    site.receive([(N2.id, protocol.encode(LeaseRequest(SLOT, 1, 8.0, 1, 1)))])
    site.step()
    mesh = site.mesh
    assert isinstance(mesh, FakeMesh)
    assert mesh.told == []
    assert any(each.kind == "failed" for each in site.agent.journal.events)


def test_what_could_not_be_written_was_never_decided(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Minutes later, with room again, it would take a slot from whoever has it by then.

    Seed 500034 of the simulator.
    """
    site = start()
    give(site)

    def full(_: object) -> None:
        raise StoreError("cannot write: no space left on device")

    with monkeypatch.context() as broken:
        broken.setattr(site.store, "write", full)
        site.step()
    assert not site.failover.ownership.owners
    site.step()
    assert site.failover.ownership.holder(SLOT) == site.failover.me
