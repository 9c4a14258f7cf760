"""A replica that returns after a deletion creates its volumes only if they exist nowhere."""

import pytest

from edge.model import VolumeStatus
from edge.model.replication import Replicate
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
