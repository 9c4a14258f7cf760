"""Co-located workloads and their slots."""

from edge import placement
from edge.names import Slot
from edge.placement import colocation
from tests.support import builders as a

DB, WEB = a.workload("db"), a.workload("web", replicas=2)
OFF = a.workload("old", replicas=0)
SHOP = a.deployment("shop", workloads=(WEB, DB, OFF), together=True)


def test_the_group_excludes_workloads_scaled_to_zero():
    assert colocation.colocated_workloads(SHOP, WEB) == (DB, WEB)
    apart = a.deployment("shop", workloads=(WEB, DB))
    assert colocation.colocated_workloads(apart, WEB) == (WEB,)


def test_a_request_includes_all_other_replicas_of_the_group():
    for copy, other in ((1, 2), (2, 1)):
        ask = placement.ask(SHOP, WEB, copy=copy)
        assert [(e.workload, e.copy) for e in ask.beside] == [(DB, 1), (WEB, other)]
        slots = {slot for slot, _ in colocation.colocated_replicas(ask, Slot(f"shop/web.{copy}"))}
        assert slots == {"shop/db.1", "shop/web.1", "shop/web.2"}


def test_per_site_and_per_device_groups_share_a_slot_suffix():
    for every, suffix in (("*", "@n1"), ("site", "~home")):
        both = tuple(a.workload(name, every=every) for name in ("db", "web"))
        ask = placement.ask(a.deployment("shop", workloads=both, together=True), both[0])
        slots = [slot for slot, _ in colocation.colocated_replicas(ask, Slot(f"shop/db{suffix}"))]
        assert slots == [f"shop/db{suffix}", f"shop/web{suffix}"]
        assert {colocation.colocation_group_key(slot) for slot in slots} == {suffix}
