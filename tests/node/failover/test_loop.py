"""The failover loop: state is saved before it is acted on, and survives restarts."""

import asyncio
from pathlib import Path

import pytest

from edge import envelope
from edge.errors import RuntimeFailure, StoreError
from edge.model.sickness import Cause
from netmesh.view import MeshView, Peer
from node.desired.observed import ObservedState
from node.device.sickness import TROUBLE_KEY
from node.failover import claims
from node.failover.loop import IDLE_POLL_INTERVAL, STEADY_POLL_INTERVAL, FailoverLoop
from node.failover.owners import ReplicaOwner
from node.failover.state_store import STATE_FILE
from node.lease import protocol
from node.lease.holder import RESEND_INTERVAL
from node.lease.protocol import LeaseGranted, LeaseRequest
from tests.support import agents, failover_loop
from tests.support import builders as a
from tests.support.agents import assigned
from tests.support.failover_loop import N2, SLOT, FakeMesh, Start, clock, give

start = failover_loop.start
folder = agents.folder
__all__ = ["folder"]
MOVABLE = a.workload(failover="available")


def test_idle_steps_write_no_file(start: Start, folder: Path, tmp_path: Path) -> None:
    """Writes wear out flash storage."""
    site = start()
    give(site)

    def pass_time(seconds: float) -> None:
        end = clock[0] + seconds
        while clock[0] < end:
            clock[0] = max(site.step(), clock[0] + 0.01)

    def written() -> dict[Path, tuple[int, int]]:
        paths = (*folder.rglob("*"), *tmp_path.rglob("*"))
        return {path: (path.stat().st_ino, path.stat().st_mtime_ns) for path in paths}

    pass_time(60.0)
    assert site.agent.site_decision.ownership.ours == {SLOT: 1}
    before = written()
    pass_time(3600.0)
    assert written() == before


def test_lone_device_starts_its_assigned_slot(start: Start) -> None:
    site = start()
    give(site)
    site.step()
    assert "checking whether another device" not in "".join(site.agent.site_decision.waits.values())
    assert site.agent.site_decision.ownership.ours == {SLOT: 1}


def test_claim_is_announced_once(start: Start) -> None:
    site = start()
    give(site)
    site.step()
    mesh = site.mesh
    assert isinstance(mesh, FakeMesh)
    announced = claims.decode("d-x", SLOT, mesh.announced[SLOT])
    assert announced is not None
    assert (announced.term, announced.state) == (1, "starting")
    mesh.announced.clear()
    site.step()
    assert not mesh.announced


def test_podman_fault_is_gossiped_until_it_is_fixed(start: Start) -> None:
    site = start()
    announced = {}
    for each in ("no podman", ""):
        site.agent.sickness.podman_problem = each
        site.step()
        assert isinstance(site.mesh, FakeMesh)
        announced[each] = site.mesh.announced.get(TROUBLE_KEY)
    assert announced == {"no podman": b"no podman", "": None}


def test_owners_are_saved_and_survive_a_restart(start: Start) -> None:
    site = start()
    give(site)
    site.failover.ownership.update_owner(SLOT, N2.id, 4)
    peer = Peer(device=N2.id, name="n2", state="alive", since=0.0)
    site.mesh.view = MeshView(at=100.0, peers={N2.id: peer})
    site.step()
    assert not site.agent.replicas()
    assert (site.agent.device.store.folder / STATE_FILE.name).exists()
    again = start()
    assert again.failover.ownership.owner_device_id(SLOT) == N2.id
    assert again.failover.ownership.current_term(SLOT) == 4


def test_assignment_may_remove_a_slot_that_another_device_owns(start: Start) -> None:
    site = start()
    give(site)
    site.step()
    site.failover.ownership.update_owner(SLOT, N2.id, 2)
    site.step()
    empty = assigned(site.agent, seq=2)
    site.agent.receive(envelope.bundle([empty]))
    assert not site.agent.replicas()
    assert not site.agent.intake.refusals["assignment: takes-away"]


def test_owner_change_refreshes_the_status_but_sends_no_report(start: Start) -> None:
    site = start()
    give(site)
    site.failover.ownership.update_owner(SLOT, N2.id, 4)
    site.step()
    calls: list[str] = []
    site.on_owner_change, site.request_report = (
        lambda: calls.append("status"),
        lambda: calls.append("hub"),
    )
    site.failover.ownership.update_owner(SLOT, N2.id, 5)
    site.step()
    site.step()
    assert calls == ["status"]


def test_damaged_state_file_emits_an_event_and_is_reset(start: Start) -> None:
    site = start()
    give(site)
    site.step()
    path = site.agent.device.store.folder / STATE_FILE.name
    path.write_bytes(b"{" + path.read_bytes())
    again = start()
    assert not again.failover.ownership.owners
    assert any(each.kind == "damaged" for each in again.agent.journal.events)


def test_damaged_voter_stays_uninformed_across_a_restart(start: Start) -> None:
    site = start()
    assert not site.failover.voter.is_uninformed(clock[0])
    (site.agent.device.store.folder / STATE_FILE.name).write_bytes(b"")
    start().step()
    site = start()
    assert site.failover.voter.is_uninformed(clock[0] + 60)
    clock[0] += protocol.EXTENDED_LEASE_MAX
    site.step()
    assert not start().failover.voter.is_uninformed(clock[0])


def test_restart_neither_ends_nor_prolongs_the_wait_for_a_silent_device(start: Start) -> None:
    def is_grant_uninformed(at: float) -> bool:
        clock[0] = at
        site = start()
        site.failover.voter.set_voters(1, [site.failover.me, N2.id], 0.0)
        site.step()
        clock[0] += 10
        site.receive([(N2.id, protocol.encode(LeaseRequest(SLOT, 1, 8.0, 1, 1)))])
        sent = [protocol.decode(body) for _, body in site.mesh.sent]
        return [each for each in sent if isinstance(each, LeaseGranted)][-1].is_uninformed

    assert is_grant_uninformed(at=100.0)
    assert is_grant_uninformed(at=140.0)
    assert not is_grant_uninformed(at=152.0)


def test_promise_survives_a_restart_but_not_a_reboot(start: Start, tmp_path: Path) -> None:
    """After a restart the voter still knows; after a reboot it abstains."""
    site = start()
    me = site.failover.me
    site.failover.voter.set_voters(1, [me, N2.id, "d-3"], 0.0)
    clock[0] = 120.0  # past the abstention that follows a first start
    site.receive([(N2.id, protocol.encode(LeaseRequest(SLOT, 1, 8.0, 1, 1)))])
    assert not site.wakeup.is_set()  # the reply needed no full step
    mesh = site.mesh
    assert isinstance(mesh, FakeMesh)
    assert protocol.decode(mesh.sent[0][1]) == LeaseGranted(SLOT, 1, 1, is_uninformed=True)
    again = start()
    assert again.failover.voter.promises[SLOT].device == N2.id
    (tmp_path / "run" / "promises.json").unlink()
    booted = start()
    assert not booted.failover.voter.promises
    assert booted.failover.voter.abstains_since == 120.0
    assert booted.failover.voter.longest_lease == 8.0
    assert booted.failover.voter.terms[SLOT] == (1, N2.id)


def test_promise_to_itself_survives_a_restart(start: Start) -> None:
    """Otherwise it could be given to another device while the container still runs."""
    site = start()
    me = site.failover.me
    clock[0] = 120.0
    site.step()
    site.failover.voter.set_voters(1, [me], 0.0)
    site.failover.voter.receive(LeaseRequest(SLOT, 1, 8.0, 1, 1), me, 120.0)
    site.step()
    again = start()
    assert again.failover.voter.promises[SLOT].device == me


def test_voter_without_a_promises_file_abstains_at_each_start(start: Start) -> None:
    site = start()
    site.step()
    clock[0] = 101.0
    again = start()
    assert again.failover.voter.abstains_since == 101.0


def strict(start: Start, monkeypatch: pytest.MonkeyPatch) -> FailoverLoop:
    """Return the loop of a sole voter that holds the lease of its ``strict`` slot."""
    site = start()
    workload = a.workload(failover="strict", lease=8.0)
    document = a.signed(a.deployment(workloads=(workload,)))
    assert site.agent.receive(envelope.bundle([document, assigned(site.agent, a.place(SLOT))]))
    clock[0] = 120.0
    site.failover.voter.set_voters(1, [site.failover.me], 0.0)
    site.step()
    monkeypatch.setattr(site.leases, "ensure_running", lambda _: None)
    monkeypatch.setattr(site.leases, "is_guarded", lambda _: True)
    monkeypatch.setattr(site.leases, "has_seen", lambda _: True)
    return site


async def inspect(container: str) -> tuple[str, Path]:
    """Stand in for Podman: return a container's ID and PID file."""
    return container, Path("/run/pid")


def test_lease_file_is_written_before_a_strict_replica_starts(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = strict(start, monkeypatch)
    site.leases.folder.mkdir()
    asyncio.run(site.check_container_may_start(SLOT, "c1", inspect))
    assert site.leases.read_all()[SLOT].deadline == 126.5


def test_strict_replica_is_refused_if_the_lease_expires_during_inspect(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = strict(start, monkeypatch)

    async def slow(container: str) -> tuple[str, Path]:
        clock[0] = 127.0
        return await inspect(container)

    with pytest.raises(RuntimeFailure, match="its lease has expired"):
        asyncio.run(site.check_container_may_start(SLOT, "c1", slow))
    assert not site.leases.read_all()


def test_strict_replica_is_refused_if_the_lease_expires_waiting_for_the_guard(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = strict(start, monkeypatch)

    def late(_: float) -> bool:
        clock[0] = 127.0
        return True

    monkeypatch.setattr(site.leases, "has_seen", late)
    site.leases.folder.mkdir()
    with pytest.raises(RuntimeFailure, match="its lease has expired"):
        asyncio.run(site.check_container_may_start(SLOT, "c1", inspect))


async def test_granted_lease_postpones_the_next_wakeup(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = strict(start, monkeypatch)
    site.failover.voter.set_voters(2, [site.failover.me, N2.id, "d-3"], 120.0)
    clock[0] = 123.0
    working = asyncio.create_task(site.run())
    await asyncio.sleep(0)
    assert isinstance(site.mesh, FakeMesh)
    request = protocol.decode(site.mesh.sent[-1][1])
    assert isinstance(request, LeaseRequest)
    report = protocol.encode(protocol.LeaseReport(site.failover.voter.survey.number, 0.0))
    site.receive([(N2.id, report), ("d-3", report)])
    assert wakes_within(site) <= RESEND_INTERVAL
    site.receive([(N2.id, protocol.encode(LeaseGranted(SLOT, request.term, request.round)))])
    assert wakes_within(site) > 2.0
    working.cancel()


def wakes_within(site: FailoverLoop) -> float:
    """Return the seconds until the loop next checks its leases."""
    alarm = site._timer  # noqa: SLF001 - not exposed otherwise
    at = alarm.when() if alarm else None
    assert at is not None
    return at - asyncio.get_running_loop().time()


def test_deaths_emit_events_but_suspicions_do_not(start: Start) -> None:
    site = start()
    for state in ("alive", "suspect", "alive", "suspect", "dead"):
        peer = Peer(device=N2.id, name="n2", state=state)
        site.mesh.view = MeshView(at=100.0, peers={N2.id: peer})
        site.step()
    kinds = [each.kind for each in site.agent.journal.events if each.subject == "n2"]
    assert kinds == ["alive", "dead"]


def test_leave_is_announced_to_the_mesh(start: Start) -> None:
    site = start()
    site.leave()
    site.step()
    assert isinstance(site.mesh, FakeMesh)
    assert site.mesh.has_left
    assert site.has_handed_over_all_replicas


def test_handover_is_complete_only_after_the_local_replica_stopped(start: Start) -> None:
    site = start()
    site.leave()
    site.step()
    site.failover.ownership.owners[SLOT] = ReplicaOwner(device=N2.id, term=2)
    site.agent.observed = ObservedState(busy=frozenset({SLOT}))
    assert not site.has_handed_over_all_replicas
    site.agent.observed = ObservedState()
    assert site.has_handed_over_all_replicas


def test_a_sick_device_leaves_without_waiting_for_podman(start: Start) -> None:
    site = start()
    site.leave()
    site.step()
    site.failover.ownership.owners[SLOT] = ReplicaOwner(device=N2.id, term=2)
    site.agent.observed = ObservedState(busy=frozenset({SLOT}))
    site.agent.sickness.note(Cause.READ_ONLY_DISK, 0.0)
    for now in range(40):
        site.agent.sickness.evaluate(site.mesh.view, 0.0, float(now))
    assert site.has_handed_over_all_replicas


def test_promise_is_not_sent_if_it_cannot_be_saved(start: Start, tmp_path: Path) -> None:
    site = start()
    site.failover.voter.set_voters(1, [site.failover.me, N2.id, "d-3"], 0.0)
    clock[0] = 120.0
    (tmp_path / "run").rename(tmp_path / "away")
    site.receive([(N2.id, protocol.encode(LeaseRequest(SLOT, 1, 8.0, 1, 1)))])
    site.step()
    mesh = site.mesh
    assert isinstance(mesh, FakeMesh)
    assert mesh.sent == []
    assert any(each.kind == "failed" for each in site.agent.journal.events)


def test_decision_is_discarded_if_it_cannot_be_saved(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would later take the slot from its new owner (simulator seed 500034)."""
    site = start()
    give(site)

    def full(_: object) -> None:
        raise StoreError("cannot write: no space left on device")

    with monkeypatch.context() as broken:
        broken.setattr(site.store, "write", full)
        site.step()
    assert not site.failover.ownership.owners
    site.step()
    assert site.failover.ownership.owner_device_id(SLOT) == site.failover.me


def test_terms_of_a_deleted_deployment_do_not_overflow_the_state_file(start: Start) -> None:
    loop = start()
    loop.agent.receive(envelope.bundle([a.signed(a.tombstone("old"))]))
    terms = loop.failover.voter.terms
    terms.update({f"old/web.{number}": (1, N2.id) for number in range(1, 25_000)})
    terms[SLOT] = (7, N2.id)
    loop.step()
    assert start().failover.voter.terms.get(SLOT) == (7, N2.id)


def poll_intervals(site: FailoverLoop, count: int) -> list[float]:
    """Run each iteration when it is due, and return the seconds from each to the next."""
    intervals = []
    for _ in range(count):
        due_at = site.step()
        intervals.append(round(due_at - clock[0]))
        clock[0] = due_at
    return intervals


def steady_site(start: Start, **peer) -> FailoverLoop:
    site = start()
    site.agent.has_uplink = True
    fields = {"state": "alive", "has_hub": True, **peer}
    site.mesh.view = MeshView(at=0.0, peers={N2.id: Peer(device=N2.id, name="n2", **fields)})
    give(site)
    return site


def test_a_steady_site_polls_rarely_until_something_happens(start: Start) -> None:
    site = steady_site(start)
    assert poll_intervals(site, 20)[-2:] == [STEADY_POLL_INTERVAL] * 2
    clock[0] -= 1.0  # an event wakes the loop before its poll
    assert poll_intervals(site, 6) == [IDLE_POLL_INTERVAL] * 6


@pytest.mark.parametrize("peer", [{"state": "dead"}, {"has_hub": False}, {"is_indirect": True}])
def test_a_neighbour_in_trouble_keeps_the_polls_frequent(start: Start, peer: dict) -> None:
    assert max(poll_intervals(steady_site(start, **peer), 30)) == IDLE_POLL_INTERVAL


def test_a_device_without_the_hub_keeps_the_polls_frequent(start: Start) -> None:
    site = steady_site(start)
    site.agent.has_uplink = False
    assert max(poll_intervals(site, 30)) == IDLE_POLL_INTERVAL
