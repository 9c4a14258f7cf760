"""Only data that a replica moved away from is called left behind."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from edge.model import VolumeStatus
from edge.model.replication import DataStatus
from edge.placement import NodeView
from edge.placement.left_behind import find_left_behind_volumes
from tests.support.builders import NOW
from tests.support.health import detected
from tests.support.stateful import Fleet, backup, database

DB = "notes/db.1"


def alerts(fleet):
    found = detected(fleet.state, now=NOW)
    return [each for each in found if each.kind == "data-left-behind"]


@pytest.mark.parametrize(
    ("mounts", "name"), [({}, "notes/data@n1"), ({"volumes": ()}, "notes/db-1@n1")]
)
def test_a_failover_raises_an_event_and_an_alert(mounts, name):
    fleet = Fleet(image_volumes=("db",) if mounts else ())
    fleet.deploy(database(failover="available", **mounts))
    assert alerts(fleet) == []
    fleet.set_online("n1", is_online=False)
    fleet.take_over(DB, "n2")
    (alert,) = alerts(fleet)
    assert (alert.subject, alert.advice) == (DB, f"edgectl volumes reattach {name} --leave-data")
    assert f"everything that {DB} wrote on n2" in alert.text
    (event,) = [each for each in fleet.events if each.kind == "data-left-behind"]
    assert (event.subject, event.parts) == (DB, {"node": "n2", "peer": "n1"})


@pytest.mark.parametrize(
    ("left_term", "used_term", "is_advised"), [(0, 1, False), (2, 1, False), (1, 2, True)]
)
def test_only_the_older_volume_is_advised_for_reattaching(left_term, used_term, is_advised):
    """A brief takeover leaves a newer volume, which is empty or nearly so."""
    fleet = Fleet()
    fleet.deploy(database(failover="available"))
    fleet.take_over(DB, "n2")
    for node, created, since in (("n1", left_term, left_term), ("n2", used_term, 3)):
        stored = fleet.stored[node]["notes", "data"]
        fleet.stored[node]["notes", "data"] = replace(
            stored, created_term=created, since_term=since
        )
    fleet.settle()
    (alert,) = alerts(fleet)
    assert ("reattach" in alert.advice) == is_advised


def test_removing_the_volume_ends_the_alert():
    fleet = Fleet()
    fleet.deploy(database(failover="available"))
    fleet.take_over(DB, "n2")
    fleet.stored["n1"].clear()
    fleet.settle()
    assert alerts(fleet) == []


def test_the_replica_that_moved_is_named_among_several():
    fleet = Fleet()
    fleet.deploy(database(failover="available", replicas=2))
    fleet.take_over("notes/db.2", "n3")
    assert [(e.slot, e.node) for e in fleet.state.left_behind] == [("notes/db.2", "n2")]


def test_a_job_that_stays_does_not_hide_that_the_service_left():
    fleet = Fleet()
    fleet.deploy(backup(every="*", failover="none"), database(failover="available"))
    fleet.take_over(DB, "n2")
    assert "notes/data@n1" in fleet.left_behind()


@pytest.mark.parametrize("is_user_known", [True, False])
def test_scaling_down_leaves_nothing_behind(is_user_known):
    fleet = Fleet()
    fleet.deploy(database(replicas=3))
    fleet.deploy(database(replicas=1))
    if not is_user_known:
        forget_users(fleet)
    assert fleet.left_behind() == []


def test_data_left_before_users_were_recorded_is_found():
    fleet = Fleet()
    fleet.deploy(database(failover="available"))
    fleet.take_over(DB, "n2")
    forget_users(fleet)
    assert fleet.left_behind() == ["notes/data@n1"]


def test_a_deleted_deployment_leaves_nothing_behind():
    fleet = Fleet()
    fleet.deploy(database(failover="available"))
    fleet.take_over(DB, "n2")
    fleet.delete()
    assert fleet.left_behind() == []


def forget_users(fleet):
    for stored in fleet.stored.values():
        stored.update({key: replace(each, slot="") for key, each in stored.items()})
    fleet.settle()


@pytest.mark.parametrize(
    ("move", "is_online", "count"),
    [
        ("", True, 1),
        ("failed", True, 1),
        ("copying", True, 0),
        ("copying", False, 1),
        ("handed-over", False, 0),
    ],
)
def test_an_original_is_left_behind_unless_it_follows_its_replica(move, is_online, count):
    original = DataStatus(slots=(DB,), role="primary", move=move)
    volume = VolumeStatus(deployment="notes", volume="data", slot=DB)
    node = NodeView(
        name="n1", site="shop", volumes=(volume,), data=(original,), reporting=is_online
    )
    deployments = {"notes": SimpleNamespace(name="notes", workloads=(database(),))}
    assert len(find_left_behind_volumes(deployments, [node], {DB: "n2"})) == count


@pytest.mark.parametrize(
    ("role", "has_volume", "count"), [("none", True, 1), ("none", False, 0), ("primary", True, 0)]
)
def test_data_being_copied_is_left_behind_if_the_replica_started_empty(role, has_volume, count):
    volumes = (VolumeStatus(deployment="notes", volume="data", slot=DB),)
    original = DataStatus(slots=(DB,), role="primary", move="copying")
    source = NodeView(name="n1", site="shop", volumes=volumes, data=(original,), reporting=True)
    data = (DataStatus(slots=(DB,), role=role),)
    target = replace(source, name="n2", volumes=volumes if has_volume else (), data=data)
    deployments = {"notes": SimpleNamespace(name="notes", workloads=(database(),))}
    assert len(find_left_behind_volumes(deployments, [source, target], {DB: "n2"})) == count
