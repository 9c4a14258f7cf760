"""A replica that returns after a deletion creates its volumes only if they exist nowhere."""

import pytest

from edge.model import Volume, VolumeStatus
from edge.model.replication import Replicate
from edge.rollout.shapes import Wave
from tests.support import builders
from tests.support.backup_hub import DB, BackupHub, backed_up

REPLICATED = {"backup": None, "replicate": Replicate(), "failover": "available"}
NUMBERED = "notes/db.1"
SETTINGS = {DB: REPLICATED, NUMBERED: REPLICATED | {"every": "", "replicas": 1}}


def deleted_after_a_failover(slot=DB):
    hub = BackupHub(**SETTINGS[slot])
    hub.set_online("n1", is_online=False)
    hub.revoke("n1")
    assert hub.where(slot) == ["n1", "n2"]
    assert hub.permits() == {}
    hub.delete()
    return hub


@pytest.mark.parametrize("slot", [DB, NUMBERED])
def test_a_replica_starts_afresh_once_its_volumes_are_removed(slot):
    hub = deleted_after_a_failover(slot)
    hub.deploy(backed_up(**SETTINGS[slot]))
    assert hub.permits() == {"n2": None}


@pytest.mark.parametrize("slot", [DB, NUMBERED, ""])
def test_a_volume_on_any_device_prevents_an_empty_start(slot):
    hub = deleted_after_a_failover()
    hub.report("n3", volumes=(VolumeStatus("notes", "data", slot),))
    hub.deploy(backed_up(**REPLICATED))
    assert hub.permits() == {}


@pytest.mark.parametrize("device", ["n2", "n3"])
@pytest.mark.parametrize("slot", [DB, NUMBERED])
def test_an_offline_device_may_have_volumes_that_it_never_reported(device, slot):
    hub = deleted_after_a_failover(slot)
    hub.set_online(device, is_online=False)
    hub.deploy(backed_up(**SETTINGS[slot]))
    assert hub.permits() == {}


def test_a_replica_starts_afresh_after_each_of_many_deletions():
    hub = deleted_after_a_failover()
    for _ in range(12):
        hub.deploy(backed_up(**REPLICATED))
        assert hub.permits() == {"n2": None}
        assert hub.runs("n2").permits() == {}
        hub.delete()
        hub.report("n2")  # an operator has removed the volume


def test_a_workload_that_was_only_removed_from_the_manifest_does_not_start_empty():
    hub = deleted_after_a_failover()
    hub.deploy(backed_up(**REPLICATED))
    hub.runs("n2").deploy(builders.workload())
    hub.report("n2")  # its disk has lost the volume
    hub.deploy(backed_up(**REPLICATED))
    assert "n2" in hub.where(DB)
    assert hub.permits() == {}


@pytest.mark.parametrize(("has_rollback", "permits"), [(False, {"n2": None}), (True, {})])
def test_there_is_no_permit_that_a_rollback_could_use_for_other_volumes(has_rollback, permits):
    hub = deleted_after_a_failover()
    hub.deploy(backed_up(**REPLICATED))
    target = hub.runs("n2").state.ledger.deployments["notes"].version
    hub.deploy(builders.workload())
    hub.report("n2")
    other = backed_up(**REPLICATED, volumes=(Volume(source="other", target="/data"),))
    rollout = builders.rollout(waves=(Wave(nodes=("n2",)), Wave(share=10_000)))
    hub.deploy(other, rollout=rollout, fallback=target if has_rollback else target + 1)
    assigned = hub.state.assignments[hub.devices["n2"].id].replicas
    assert [each.version for each in assigned if each.slot == DB] == [target + 2]
    assert hub.permits() == permits
