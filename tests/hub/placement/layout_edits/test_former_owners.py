"""A replica that has left an offline device creates volumes only after that device's report."""

import pytest

from edge.model import Held, VolumeStatus
from edge.model.replication import Replicate
from tests.support import builders
from tests.support.backup_hub import DB, BackupHub, backed_up

REPLICATED = {"backup": None, "replicate": Replicate(), "failover": "available"}
ON_N2 = {"require": {"role": "front"}}


def left_offline_n1(name="db", **settings):
    """n1 goes offline before it reports a volume, and an edit then moves the replica to n2."""
    hub = BackupHub(**settings)
    assert hub.where(DB) == ["n1"]
    hub.node("n2", labels={"role": "front"})
    hub.set_online("n1", is_online=False)
    hub.deploy(backed_up(name, **settings | ON_N2))
    assert hub.where(f"notes/{name}~home") == ["n2"]
    assert hub.permits() == {}
    return hub


def confirm(hub, **report):
    """Bring n1 back, with a report that it has its last assignment."""
    last = hub.state.assignments[hub.devices["n1"].id]
    hub.report("n1", held=(Held(last.stream, last.seq, "sha256:" + "0" * 64),), **report)
    hub.set_online("n1", is_online=True)


@pytest.mark.parametrize(
    ("name", "settings"), [("db", REPLICATED), ("store", REPLICATED), ("store", {})]
)
def test_permit_follows_the_report_of_the_former_owner(name, settings):
    hub = left_offline_n1(name, **settings)
    hub.set_online("n1", is_online=True)
    assert hub.permits() == {}
    confirm(hub)
    assert hub.permits() == {"n2": None}


@pytest.mark.parametrize("name", ["db", "store"])
@pytest.mark.parametrize(
    "report",
    [
        {"volumes": (VolumeStatus("notes", "data", DB),)},
        {"volumes": (VolumeStatus("notes", "data"),)},
        {"replicas": (builders.status(DB, 1),)},
    ],
    ids=["volume", "volume-without-replica", "replica"],
)
def test_no_permit_if_the_former_owner_has_the_volume_or_the_replica(name, report):
    hub = left_offline_n1(name, **REPLICATED)
    confirm(hub, **report)
    assert hub.permits() == {}


def test_permit_waits_for_a_neighbour_that_may_have_a_copy():
    hub = left_offline_n1(**REPLICATED)
    hub.set_online("n3", is_online=False)
    confirm(hub)
    assert hub.permits() == {}
    hub.set_online("n3", is_online=True)
    assert hub.permits() == {"n2": None}


def test_no_permit_if_the_former_owner_is_replaced():
    hub = left_offline_n1(**REPLICATED)
    hub.replace("n1")
    assert hub.permits() == {}
