"""A device may restore a backup only when no other device has the data."""

import pytest

from edge.documents import codec, schemas
from edge.model import VolumeStatus, conditions
from edge.model.backup_status import BackupStatus
from edge.model.replication import DataStatus, Replicate
from hub.store import records, state
from tests.support import builders, rollout_hub
from tests.support.backup_hub import DB, BackupHub, backed_up, record
from tests.support.builders import DAY, HUB, NOW


def waiting(term):
    return builders.status(DB, term=term, state="waiting", healthy=False)


def test_a_takeover_during_a_restore_gets_a_permit_once_the_first_device_has_let_go():
    hub = BackupHub(failover="available")
    hub.report("n1", replicas=(waiting(term=1),), backups=(BackupStatus(DB, ("data",)),))
    hub.report("n2", replicas=(waiting(term=2),))
    assert "n2" not in hub.permits()
    hub.report("n1", volumes=(VolumeStatus("notes", "data", DB),))  # an empty one
    assert [each.term for each in hub.state.assignments[hub.devices["n2"].id].restores] == [2]


def test_a_new_site_may_start_and_its_assignment_then_suits_the_previous_release():
    hub = BackupHub()
    assert hub.permits() == {"n1": None}
    hub.runs()
    assert schemas.required_schema(hub.state.assignments[hub.devices["n1"].id])[0] <= 12


def test_a_downgraded_device_gets_no_permit():
    hub = BackupHub()
    hub.report("n1", schemas=("12",))
    assert hub.permits() == {}


@pytest.mark.parametrize("slot", [DB, "notes/db.1"])
def test_the_record_goes_to_the_successor_of_a_revoked_device(slot):
    hub = BackupHub(every="site" if slot == DB else "", replicas=int(slot != DB)).runs(
        slot=slot, last=record()
    )
    hub.revoke("n1")
    assert hub.permits() == {"n2": record()}


def test_the_record_outlives_a_rename_and_a_report_without_it():
    hub = BackupHub().runs(last=record())
    hub.runs()
    hub.report("n1")
    hub.deploy(backed_up("store"))
    hub.revoke("n1")
    assert [*hub.permits().values()] == [record()]


def test_each_replacement_gets_the_record_of_its_own_name():
    hub = BackupHub(every="*")
    for number in (1, 2, 3):
        hub.runs(f"n{number}", f"notes/db@n{number}", last=record(number))
    hub.replace("n2")
    hub.replace("n2")
    assert hub.permits() == {"n2": record(2)}


@pytest.mark.parametrize("has_just_booted", [False, True])
def test_a_takeover_from_an_unreachable_device_restores_nothing(has_just_booted):
    hub = BackupHub(failover="available").runs(last=record())
    if has_just_booted:
        hub.report("n1", volumes=(VolumeStatus("notes", "data", DB),))
    hub.set_online("n1", is_online=False)
    hub.report("n2", replicas=(waiting(term=2),))
    assert "n2" not in hub.permits()
    hub.report("n2", replicas=(builders.status(DB, term=2, state="pulling", healthy=False),))
    assert hub.where(DB) == ["n2"]
    assert hub.permits() == {}
    hub.revoke("n1")
    assert hub.permits() == {"n2": record()}


def test_an_offline_copy_prevents_a_restore_until_it_is_revoked():
    hub = BackupHub(replicate=Replicate(), failover="available").runs(last=record())
    hub.report("n3", data=(DataStatus((DB,), "copy", volumes=("data",)),))
    hub.set_online("n3", is_online=False)
    hub.replace("n1")
    assert hub.permits() == {}
    hub.replace("n3")
    assert [*hub.permits().values()] == [record()]


def test_neither_a_wrong_clock_nor_a_restored_disk_makes_an_older_snapshot_the_record():
    hub = BackupHub().runs(last=record(1, taken_at=NOW + 3000 * DAY))
    hub.runs(last=record(3))
    hub.runs(last=record(2, taken_at=NOW - DAY))
    hub.revoke("n1")
    assert hub.permits() == {"n2": record(3)}


def test_the_record_follows_a_change_of_repository_on_another_device():
    hub = BackupHub().runs(last=record(9))
    hub.revoke("n1")
    moved = record(1, repository="r2", taken_at=NOW + 60)
    hub.runs("n2", now=NOW + 60, last=moved)
    hub.revoke("n2")
    assert hub.permits() == {"n3": moved}


@pytest.mark.parametrize("slot", ["notes/db~other", "notes/db@n1", "notes/db.1"])
def test_a_device_cannot_set_the_record_of_data_that_it_cannot_have(slot):
    hub = BackupHub(every="", replicas=1)
    hub.report("n3", backups=(BackupStatus(slot, ("data",), record()),))
    assert not any(hub.state.backups.values())


def test_a_restarted_hub_has_the_record_of_a_revoked_device():
    hub = BackupHub(every="*").runs(slot="notes/db@n1", last=record())
    report = hub.state.device_report_row(hub.devices["n1"].id)
    hub.replace("n1")
    ledger = hub.state.ledger
    stored = state.DatabaseSnapshot(
        meta={state.FLEET_NAME_META_KEY: ledger.fleet, state.TRUST_ANCHOR_META_KEY: ledger.anchor},
        documents=[
            records.document_row(codec.parse_unverified(e), "", e, NOW) for e in hub.envelopes
        ],
        reports=[report],
    )
    hub.state = state.load_state(HUB.public, stored)
    hub.report("n1")
    assert hub.permits() == {"n1": record()}


@pytest.mark.parametrize(("code", "phase"), [("running", "rolling"), ("blocked", "paused")])
def test_only_a_running_restore_suspends_the_deadline_of_a_rollout(code, phase):
    hub = rollout_hub.rolling()
    restore = conditions.create(conditions.RESTORE, code)
    status = builders.status("web/web@n1", 2, state="waiting", healthy=False, conditions=(restore,))
    hub.report(rollout_hub.N1, status, schemas=(schemas.CONDITIONS_CAPABILITY,))
    hub.decide()
    hub.decide(after=DAY / 2)
    assert hub.phase == phase


def test_a_rollout_does_not_revive_a_removed_replica_of_a_replaced_device():
    hub = BackupHub(every="*")
    hub.replace("n2")
    hub.deploy(backed_up("pg", every="*"))
    hub.deploy(backed_up("sql", every="*"), rollout=builders.rollout(), fallback=2)
    assigned = hub.state.assignments[hub.devices["n2"].id].replicas
    assert [each.workload for each in assigned] == ["pg"]
    assert "notes/db@n2" not in {each.slot for each in hub.state.placement.waiting}


def test_a_new_site_gets_neither_the_record_nor_the_losses_of_a_removed_one():
    hub = BackupHub().runs(last=record())
    for node in list(hub.devices):
        hub.revoke(node)
    assert hub.state.losses.unrestored
    hub.sign_record(is_removed=True)
    hub.join("n4", issued_at=NOW + 1)
    hub.sign_record()
    hub.settle()
    (permit,) = hub.state.assignments[hub.devices["n4"].id].restores
    assert (permit.term, permit.record, permit.former_repositories) == (1, None, ("r1",))
    assert hub.state.losses.unrestored == hub.state.losses.volumes == ()
    hub.runs("n4", last=record(repository="r2"))
    hub.replace("n4")
    assert hub.permits() == {"n4": record(repository="r2")}
