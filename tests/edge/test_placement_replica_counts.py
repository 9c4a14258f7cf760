import pytest

from edge.model import Scale
from edge.placement import replica_counts, slot_kinds
from tests.support import builders

WEB = builders.workload(replicas=2, scale=Scale(max=4, cpu=70))
SHOP = builders.deployment(workloads=(WEB,))


def test_the_count_is_the_highest_slot_number() -> None:
    slots = ["web/web.10", "web/web.9", "web/log@n1", "web/bus~a"]
    assert replica_counts.count_replicas(slots) == {"web/web": 10}


@pytest.mark.parametrize(("had", "placed"), [(0, 2), (3, 3), (9, 4)])
def test_the_count_is_clamped_to_the_signed_range(had: int, placed: int) -> None:
    (workload,) = replica_counts.with_replica_counts(SHOP, {"web/web": had}).workloads
    assert (workload.replicas, slot_kinds.max_replicas(workload)) == (placed, placed)


def test_only_slots_between_minimum_and_maximum_are_autoscaled() -> None:
    extra = [n for n in range(1, 7) if slot_kinds.is_autoscaled_replica(WEB, f"web/web.{n}")]
    assert extra == [3, 4]
    assert replica_counts.with_max_replica_count(SHOP).workloads[0].replicas == 4
