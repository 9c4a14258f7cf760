import asyncio
from pathlib import Path

import pytest

from edge import documents, envelope
from edge.errors import StoreError
from edge.model import Hours
from edge.names import NodeName, Slot
from edge.trust import hubkeys
from hub import daemon
from hub.intake import adoption, work_queue
from hub.intake.writer import BatchSender, StateWriter
from hub.keys import identity
from hub.placement.inputs import ReplicaOwner
from hub.store.database import Database
from hub.store.records import WriteBatch
from tests.support import builders, offline_hub, rollout_hub
from tests.support.builders import NOW, Device, signed
from tests.support.offline_hub import CODE, Clock

N1, N2 = Device("n1"), Device("n2")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The state folder of a new hub."""
    offline_hub.init_hub(tmp_path)
    return tmp_path


def event_subjects(writer: StateWriter, kind: str) -> list[str]:
    """Return the subjects of the buffered events of one kind."""
    return [each.subject for each in writer.backlog.events if each.kind == kind]


async def test_rejects_deployments_before_adoption(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        response = await offline_hub.post(writer, signed(builders.deployment()), code=CODE)
        assert response.status == 403
        assert not writer.adopted.is_set()


async def test_adoption_takes_effect_at_once_and_survives_a_restart(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer)
        assert writer.adopted.is_set()
        assert writer.one_time_setup_code == ""
    async with offline_hub.open_writer(folder) as again:
        assert again.state.is_trusted_by_fleet
        assert again.adopted.is_set()


async def test_wrong_adoption_code_changes_nothing(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        trust = signed(offline_hub.trust_for(writer.identity))
        assert (await offline_hub.post(writer, trust, code="wrong")).status == 403
        assert writer.state.ledger.trust is None
        assert (await offline_hub.post(writer, trust, code=CODE)).status == 200


async def test_new_hub_takes_over_the_keys_of_a_lost_hub(
    folder: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    lost = offline_hub.init_hub(tmp_path_factory.mktemp("lost"))
    trust, keys = signed(offline_hub.trust_for(lost)), identity.export_keys(lost).text
    async with offline_hub.open_writer(folder) as writer:
        response = await writer.submit(envelope.bundle([trust]), "wrong", keys)
        assert response.status == 403
        other = identity.export_keys(writer.identity).text
        response = await writer.submit(envelope.bundle([trust]), CODE, other)
        assert response.status == 403
        assert not writer.replaced.is_set()
        response = await writer.submit(envelope.bundle([trust]), CODE, keys)
        assert response.status == 200
        assert writer.replaced.is_set()
        assert not writer.adopted.is_set()  # it would sign with the wrong key
    store = Database(folder / "hub.db")
    daemon.install_restored_keys(store, folder)
    assert not store.meta()[adoption.META_RESTORED_KEYS]
    store.close()
    async with offline_hub.open_writer(folder) as again:
        assert again.identity.key.public == lost.key.public
        assert again.state.is_trusted_by_fleet


async def test_rejects_malformed_replacement_keys(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        trust = envelope.bundle([signed(offline_hub.trust_for(writer.identity))])
        assert (await writer.submit(trust, CODE, "AAAA")).status == 403
        assert (await writer.submit(trust, CODE)).status == 200


async def test_offers_its_sealed_keys_until_root_has_signed_them(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        assert writer.encrypted_private_keys == ""
        await offline_hub.adopt_and_enrol(writer)
        assert hubkeys.decrypt_hub_key_backup(
            writer.encrypted_private_keys, builders.ROOT
        ) == identity.export_keys(writer.identity)
        ca = writer.identity.ca_pem.decode() + writer.encrypted_private_keys
        await offline_hub.post(writer, signed(offline_hub.trust_for(writer.identity, 2, ca=ca)))
        assert writer.state.is_trusted_by_fleet
        assert writer.encrypted_private_keys == ""


async def test_deploy_is_scheduled_and_stored_before_the_response(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        response = await offline_hub.post(writer, signed(builders.deployment()))
        assert response.results[0].result == "accepted"
        assert writer.state.assignments[N1.id].replicas == (builders.place("web/web.1"),)
        assert "n1" in writer.queue.take_publish_batch().nodes
    async with offline_hub.open_writer(folder) as again:
        assert again.state.assignments[N1.id].seq == 1
        assert again.state.slot_owners["web/web.1"].node == "n1"


async def submit_first_batch(writer: StateWriter, *more: bytes) -> None:
    """Submit the label that gives n1 a replica, and announce another batch."""
    await offline_hub.adopt_and_enrol(writer, N1, N2)
    offline_hub.report(writer, N1)
    tills = builders.workload(every="role=till")
    await offline_hub.post(writer, signed(builders.deployment(workloads=(tills,))))
    await writer.flush()
    writer.queue.take_publish_batch()
    writer.queue.decision_due.clear()
    label = signed(builders.node(N1, labels={"role": "till"}))
    await writer.submit(envelope.bundle([label, *more]), sender=BatchSender(has_more=True))


def has_replicas(writer: StateWriter) -> bool:
    return any(each.replicas for each in writer.state.assignments.values())


@pytest.mark.parametrize(
    "last", [signed(builders.secret("new/key", N1)), b"{}"], ids=["accepted", "refused"]
)
async def test_last_batch_schedules_and_publishes_for_all(folder: Path, last: bytes) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await submit_first_batch(writer, signed(builders.secret("new/key", N2)))
        assert not has_replicas(writer)
        assert not writer.queue.publish_due.is_set()
        await offline_hub.post(writer, last)
        assert has_replicas(writer)
        assert writer.queue.take_publish_batch().nodes == ("n1", "n2")


@pytest.mark.parametrize(
    "urgent",
    [signed(builders.revocation()), signed(builders.secret("web/key", N1)), b"{}"],
    ids=["revocation", "secret in use", "refusal"],
)
async def test_urgent_batch_does_not_wait_for_the_last(folder: Path, urgent: bytes) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await submit_first_batch(writer, urgent)
        assert has_replicas(writer)
        assert "n1" in writer.queue.take_publish_batch().nodes


async def test_batch_takes_effect_if_the_last_never_comes(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(work_queue, "DEFERRAL_MAX", 0.0)
    async with offline_hub.open_writer(folder) as writer:
        await submit_first_batch(writer)
        await writer.queue.decision_due.wait()
        assert writer.queue.take_publish_batch().nodes == ("n1",)


async def test_batch_takes_effect_if_the_hub_restarts_before_the_last(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await submit_first_batch(writer)
    async with offline_hub.open_writer(folder) as again:
        assert again.queue.decision_due.is_set()
        await again.run_scheduler()
        assert has_replicas(again)


async def test_deciding_again_after_a_restart_signs_nothing(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        await offline_hub.post(writer, signed(builders.deployment()))
        await writer.flush()
        await writer.run_scheduler()
    async with offline_hub.open_writer(folder) as again:
        await again.run_scheduler()
        assert again.state.assignments[N1.id].seq == 1


async def test_new_device_is_scheduled_after_it_gets_its_certificate(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer)
        writer.queue.decision_due.clear()
        everywhere = builders.workload(every="*")
        await offline_hub.post(writer, signed(builders.deployment(workloads=(everywhere,))))
        response = await offline_hub.post(writer, signed(builders.member(N1)))
        assert response.results[0].certificate.startswith("-----BEGIN CERTIFICATE")
        assert writer.queue.decision_due.is_set()
        await writer.run_scheduler()
        assert writer.state.assignments[N1.id].replicas[0].slot == "web/web@n1"


async def test_failed_commit_reverts_the_state_and_can_be_retried(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        store = writer.database._store  # noqa: SLF001 - to simulate a disk failure
        commit = store.commit

        def full(batch: WriteBatch) -> None:
            raise StoreError(f"cannot write: the disk is full ({len(batch.documents)})")

        store.commit = full
        with pytest.raises(StoreError):
            await offline_hub.post(writer, signed(builders.deployment()))
        store.commit = commit
        async with writer.committed_state() as state:
            assert state.ledger.deployments == {}
            assert state.reports[N1.id].report.node == "n1"
        assert event_subjects(writer, "placed") == []
        response = await offline_hub.post(writer, signed(builders.deployment()))
        assert response.results[0].result == "accepted"
        kinds = [each.kind for each in writer.backlog.events]
        assert event_subjects(writer, "placed") == ["web/web.1"]
        assert kinds.index("placed") > kinds.index("accepted")


async def test_repeated_commit_failures_limit_database_reloads(folder: Path) -> None:
    """Each failed change reloads the whole fleet, and the loops retry every second."""
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        store = writer.database._store  # noqa: SLF001 - to simulate a disk failure
        commit, documents, reads = store.commit, store.documents, []

        def full(_: WriteBatch) -> None:
            raise StoreError("the disk is full")

        def slowly():
            writer.clock.now += 10
            reads.append(writer.clock.now)
            return documents()

        store.commit, store.documents = full, slowly
        ends_at = writer.clock.now + 200
        while writer.clock.now < ends_at:
            with pytest.raises(StoreError, match="the disk is full"):
                await writer.sign_freshness_timestamp()
            writer.clock.now += 1
        assert len(reads) == 5
        store.commit = commit
        writer.clock.now += 40
        assert (await offline_hub.post(writer, signed(builders.deployment()))).status == 200


async def test_reload_after_a_failed_commit_triggers_a_decision(folder: Path) -> None:
    """Rollout states are lost in the reload, and no report would trigger one."""
    async with offline_hub.open_writer(folder) as writer:
        await start_rollout(writer)
        assert writer.state.rollout_states
        store = writer.database._store  # noqa: SLF001 - to simulate a disk failure
        commit = store.commit

        def full(batch: WriteBatch) -> None:
            raise StoreError(f"cannot write {len(batch.documents)} documents")

        store.commit = full
        with pytest.raises(StoreError):
            await offline_hub.post(writer, signed(builders.deployment("other")))
        store.commit = commit
        writer.queue.decision_due.clear()
        async with writer.committed_state() as state:
            assert state.rollout_states == {}
        assert writer.queue.decision_due.is_set()
        await writer.run_scheduler()
        assert writer.state.rollout_states.keys() == {"web"}


async def test_flush_writes_the_buffered_reports(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1, address="10.0.0.1")
        await writer.flush()
        assert not writer.backlog.take_batch()
    async with offline_hub.open_writer(folder) as again:
        assert again.state.reports[N1.id].report.address == "10.0.0.1"


async def test_failed_flush_keeps_reports_and_events(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        writer.emit_event("kind", "subject", "text")
        store = writer.database._store  # noqa: SLF001 - to simulate a disk failure
        commit = store.commit

        def full(batch: WriteBatch) -> None:
            raise StoreError(f"cannot write {len(batch.reports)} reports")

        store.commit = full
        with pytest.raises(StoreError):
            await writer.flush()
        store.commit = commit
        assert set(writer.backlog.reports) == {N1.id}
        await writer.flush()
        assert "text" in {each.text for each in await writer.database.events(0, 99)}


async def test_emits_events_for_decisions_and_refusals(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        two = builders.deployment(workloads=(builders.workload(replicas=1),))
        await offline_hub.post(writer, signed(two))
        sensor = builders.workload("sensor", require={"role": "sensor"})
        await offline_hub.post(writer, signed(builders.deployment("s", workloads=(sensor,))))
        await offline_hub.post(writer, signed(builders.deployment("x"), builders.STRANGER))
        assert "deployment/web" in event_subjects(writer, "accepted")
        assert event_subjects(writer, "assigned") == ["n1"]
        assert event_subjects(writer, "unplaced") == ["s/sensor.1"]
        assert event_subjects(writer, "refused") == ["deployment"]
        assert writer.backlog.counters == {"deployment: not-authorised": 1}


async def test_revocation_triggers_access_control_and_a_fleet_publish(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        await offline_hub.post(writer, signed(builders.revocation(devices=(N1.id,))))
        assert writer.queue.access_due.is_set()
        assert writer.queue.take_publish_batch().is_fleet_due


async def test_beacon_sequence_continues_after_a_restart(folder: Path) -> None:
    """A device rejects a beacon with a lower number."""
    async with offline_hub.open_writer(folder) as writer:
        await writer.sign_freshness_timestamp()  # not adopted yet, so nothing is signed
        await offline_hub.adopt_and_enrol(writer)
        await writer.sign_freshness_timestamp()
    async with offline_hub.open_writer(folder, Clock(NOW + 60)) as again:
        await again.sign_freshness_timestamp()
        beacon = again.state.cache.get("beacon")
        assert beacon is not None
        assert beacon.counter == (1, 1, 2)


async def test_future_dated_document_does_not_raise_the_time_floor(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer)
        ahead = builders.deployment(issued_at=NOW + 30 * builders.DAY)
        response = await offline_hub.post(writer, signed(ahead))
        assert (response.status, response.results[0].reason) == (400, "future-dated")
        assert writer.state.ledger.floor <= NOW


async def test_malformed_bundle_is_refused_and_counted(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        response = await writer.submit(b"{}")
        assert (response.status, response.results[0].reason) == (400, "malformed")
        assert writer.backlog.counters == {"message: malformed": 1}


async def test_damaged_document_emits_an_event_at_startup(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        forged = documents.sign(builders.deployment(), builders.STRANGER)
        row = offline_hub.row(builders.deployment(), forged)
        await writer.database.commit(WriteBatch(documents=(row,)))
    async with offline_hub.open_writer(folder) as again:
        assert event_subjects(again, "damaged") == ["deployment/web"]
        assert again.state.is_trusted_by_fleet


async def test_concurrent_submissions_all_succeed(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer)
        devices = [Device(f"n{n}") for n in range(50)]
        posts = (offline_hub.post(writer, signed(builders.member(each))) for each in devices)
        answers = await asyncio.gather(*posts)
        assert {each.status for each in answers} == {200}
        assert len(writer.state.ledger.members) == 50


async def test_takeover_emits_an_event_and_survives_a_restart(folder: Path) -> None:
    slot = Slot("web/web.1")
    web = builders.workload(failover="available")
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        for device in (N1, N2):
            offline_hub.report(writer, device)
        await offline_hub.post(writer, signed(builders.deployment(workloads=(web,))))
        assert writer.state.slot_owners[slot] == ReplicaOwner(node=NodeName("n1"), term=1)
        claim = builders.status(slot, term=2)
        offline_hub.report(writer, N2, 2, replicas=(claim,))
        await offline_hub.soon(writer.queue.decision_due)
        await writer.run_scheduler()
        assert event_subjects(writer, "takeover") == [slot]
        await writer.flush()
    async with offline_hub.open_writer(folder) as again:
        assert again.state.slot_owners[slot] == ReplicaOwner(node=NodeName("n2"), term=2)
        assert again.state.assignments[N1.id].replicas == ()
        (held,) = again.state.assignments[N2.id].replicas
        assert held.term == 2


ANYWHERE = builders.workload(every="*")
SLOTS = ("web/web@n1", "web/web@n2")


async def start_rollout(writer: StateWriter, **settings: float) -> None:
    """Run revision 1 on n1 and n2, then deploy revision 2 with n1 as the canary."""
    await offline_hub.adopt_and_enrol(writer, N1, N2)
    for device in (N1, N2):
        offline_hub.report(writer, device)
    await offline_hub.post(writer, signed(builders.deployment(workloads=(ANYWHERE,))))
    for device, slot in zip((N1, N2), SLOTS, strict=True):
        offline_hub.report(writer, device, 2, replicas=(builders.status(slot),))
    newest = builders.deployment(
        version=2, workloads=(ANYWHERE,), rollout=builders.rollout(**settings), fallback=1
    )
    writer.queue.decision_due.clear()
    await offline_hub.post(writer, signed(newest))


async def test_rollout_continues_after_a_restart(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await start_rollout(writer)
        assert event_subjects(writer, "rollout") == ["web"]
        assert writer.state.next_decision_at is not None
    async with offline_hub.open_writer(folder) as again:
        assert again.state.rollout_records["web"].version == 2
        assert again.state.assignments[N1.id].replicas[0].version == 2
        await again.run_scheduler()
        assert event_subjects(again, "rollout") == []


async def test_health_proof_starts_the_next_wave(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await start_rollout(writer)
        writer.queue.decision_due.clear()
        status = builders.status(SLOTS[0], 2, proved=True)
        offline_hub.report(writer, N1, 3, replicas=(status,))
        assert writer.queue.decision_due.is_set()
        writer.queue.take_publish_batch()
        await writer.run_scheduler()
        assert writer.state.assignments[N2.id].replicas[0].version == 2
        assert writer.state.evidence["web"].waves.keys() == {1}
        assert "n2" in writer.queue.take_publish_batch().nodes


async def test_rollout_evidence_survives_a_restart(folder: Path) -> None:
    """Its device may be drained by the time the hub restarts."""
    async with offline_hub.open_writer(folder) as writer:
        await start_rollout(writer)
        status = builders.status(SLOTS[0], 2, proved=True)
        offline_hub.report(writer, N1, 3, replicas=(status,))
        await writer.run_scheduler()
        chosen = writer.state.evidence
        assert chosen["web"].waves[1]
        offline_hub.report(writer, N1, 4)
        await writer.flush()
    async with offline_hub.open_writer(folder) as again:
        assert again.state.evidence == chosen
        await again.run_scheduler()
        assert again.state.evidence["web"].waves == chosen["web"].waves


async def test_new_evidence_is_published_to_devices_that_still_need_it(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await start_rollout(writer)
        status = builders.status(SLOTS[0], 2, proved=True)
        offline_hub.report(writer, N1, 3, replicas=(status,))
        await writer.run_scheduler()
        writer.state.evidence.clear()
        writer.queue.take_publish_batch()
        await writer.run_scheduler()
        assert writer.queue.take_publish_batch().nodes == ("n2",)


@pytest.mark.parametrize(("deadline", "wakes"), [(30.0, True), (600.0, False)])
async def test_only_a_near_deadline_of_a_new_rollout_wakes_the_scheduler(
    folder: Path, deadline: float, wakes: bool
) -> None:
    """If no device reacts to the rollout, nothing else would end the scheduler's sleep in time."""
    async with offline_hub.open_writer(folder) as writer:
        await start_rollout(writer, progress_deadline=deadline)
        assert writer.queue.decision_due.is_set() == wakes


async def test_views_are_refreshed_when_a_rollout_deadline_stops(folder: Path) -> None:
    workloads = (builders.workload(hours=Hours(opens="0 3 * * *", lasts=60.0)),)
    async with offline_hub.open_writer(folder) as writer:
        writer.state.subscribed_since = NOW - 3600
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        for number in (1, 2):
            revision = rollout_hub.version(number, fallback=number - 1, workloads=workloads)
            await offline_hub.post(writer, signed(revision))
            await writer.run_scheduler()
            (place,) = writer.state.assignments[N1.id].replicas
            paused = builders.status(place.slot, number, term=place.term, state="ready")
            offline_hub.report(writer, N1, number + 1, replicas=(paused,))
        assert writer.state.rollout_states["web"].step.deadline
        changed = writer.changes.next_change_event()
        await writer.run_scheduler()
        assert writer.state.rollout_states["web"].step.deadline is None
        assert changed.is_set()
