import pytest

from edge.model import Scale
from edge.placement import replica_counts, slot_kinds
from tests.support import builders

WEB = builders.workload(replicas=2, scale=Scale(max=4, cpu=70))
SHOP = builders.deployment(workloads=(WEB,))


def test_the_highest_slot_is_the_size() -> None:
    """Slots of devices and sites have no number."""
    slots = ["web/web.10", "web/web.9", "web/log@n1", "web/bus~a"]
    assert replica_counts.count_replicas(slots) == {"web/web": 10}


@pytest.mark.parametrize(("had", "placed"), [(0, 2), (3, 3), (9, 4)])
def test_a_size_is_held_to_what_was_signed(had: int, placed: int) -> None:
    """A new version may have another range."""
    (found,) = replica_counts.with_replica_counts(SHOP, {"web/web": had}).workloads
    assert (found.replicas, slot_kinds.max_replicas(found)) == (placed, placed)


def test_only_slots_between_least_and_most_come_and_go() -> None:
    """The others are not the hub's to take, or to give."""
    extra = [n for n in range(1, 7) if slot_kinds.is_autoscaled_slot(WEB, f"web/web.{n}")]
    assert extra == [3, 4]
    assert replica_counts.at_max_scale(SHOP).workloads[0].replicas == 4
