"""Which containers and images are got ready for slots of neighbours."""

import pytest
from msgspec.structs import replace

from edge.model import Volume
from node.reconcile import standby
from tests.support.replicas import HOST, a_container, a_replica, a_workload, image_id

LOOSE = a_replica("db/db.1", workload=a_workload(failover="available"))


def test_images_that_are_missing_are_named_once():
    """With one of those that will need it."""
    twice = (LOOSE, a_replica("db/db.2"))
    assert list(standby.missing_images(twice, set(), HOST)) == [image_id(1)]
    assert standby.missing_images(twice, {image_id(1)}, HOST) == {}


@pytest.mark.parametrize(
    "changes", [{"failover": "strict"}, {"volumes": (Volume(source="data", target="/data"),)}]
)
def test_what_would_differ_or_leave_something_is_not_made_ahead(changes):
    """A term inside, a volume beside."""
    replica = a_replica("db/db.1", workload=a_workload(**changes))
    assert standby.standby_slots([replica], set()) == {}


def test_only_slots_of_others_are_prepared():
    """What is ours already has its container."""
    assert standby.standby_slots([LOOSE], set()) == {LOOSE.slot: LOOSE}
    assert standby.standby_slots([LOOSE], {LOOSE.slot}) == {}


def test_a_spare_is_one_that_never_ran_and_still_fits():
    """What ran once has a past; another revision may want another container."""
    spares = standby.standby_slots([LOOSE], set())
    made = a_container(LOOSE, state="created", is_alive=False)
    assert standby.is_standby(made, spares, HOST)
    assert not standby.is_standby(a_container(LOOSE), spares, HOST)
    assert not standby.is_standby(made, {}, HOST)
    later = standby.standby_slots([replace(LOOSE, term=LOOSE.term + 1)], set())
    assert not standby.is_standby(made, later, HOST)  # its environment says the term
