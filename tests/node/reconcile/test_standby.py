"""Standby images and containers for neighbours' slots."""

import pytest
from msgspec.structs import replace

from edge.model import Volume
from node.reconcile import standby
from tests.support.replicas import HOST, a_container, a_replica, a_workload, image_id

MOVABLE = a_replica("db/db.1", workload=a_workload(failover="available"))


def test_missing_image_is_listed_once():
    twice = (MOVABLE, a_replica("db/db.2"))
    assert list(standby.missing_images(twice, set(), HOST)) == [image_id(1)]
    assert standby.missing_images(twice, {image_id(1)}, HOST) == {}


@pytest.mark.parametrize(
    "changes", [{"failover": "strict"}, {"volumes": (Volume(source="data", target="/data"),)}]
)
def test_strict_or_stateful_replica_gets_no_standby_container(changes):
    replica = a_replica("db/db.1", workload=a_workload(**changes))
    assert standby.replicas_to_precreate([replica], set()) == {}


def test_own_slots_get_no_standby_container():
    assert standby.replicas_to_precreate([MOVABLE], set()) == {MOVABLE.slot: MOVABLE}
    assert standby.replicas_to_precreate([MOVABLE], {MOVABLE.slot}) == {}


def test_standby_must_be_unstarted_and_up_to_date():
    standbys = standby.replicas_to_precreate([MOVABLE], set())
    built = a_container(MOVABLE, state="created", is_alive=False)
    assert standby.is_standby_container(built, standbys, HOST)
    assert not standby.is_standby_container(a_container(MOVABLE), standbys, HOST)
    assert not standby.is_standby_container(built, {}, HOST)
    later = standby.replicas_to_precreate([replace(MOVABLE, term=MOVABLE.term + 1)], set())
    assert not standby.is_standby_container(built, later, HOST)  # its environment says the term
