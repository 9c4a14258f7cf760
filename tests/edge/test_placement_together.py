"""What shares a device, and how its slots are called."""

from edge import placement
from edge.names import Slot
from edge.placement import colocation
from tests.support import builders as a

DB, WEB = a.workload("db"), a.workload("web", replicas=2)
OFF = a.workload("old", replicas=0)
SHOP = a.deployment("shop", workloads=(WEB, DB, OFF), together=True)


def test_all_that_runs_somewhere_is_in_the_company():
    """One that is set aside needs no room there."""
    assert colocation.colocated_workloads(SHOP, WEB) == (DB, WEB)
    apart = a.deployment("shop", workloads=(WEB, DB))
    assert colocation.colocated_workloads(apart, WEB) == (WEB,)


def test_a_question_takes_the_others_along():
    """Whichever of them is asked for."""
    for copy, other in ((1, 2), (2, 1)):
        ask = placement.ask(SHOP, WEB, copy=copy)
        assert [(e.workload, e.copy) for e in ask.beside] == [(DB, 1), (WEB, other)]
        slots = {slot for slot, _ in colocation.colocated_slots(ask, Slot(f"shop/web.{copy}"))}
        assert slots == {"shop/db.1", "shop/web.1", "shop/web.2"}


def test_each_site_has_all_of_it():
    """And so has each device, where every one of them runs it."""
    for every, place in (("*", "@n1"), ("site", "~home")):
        both = tuple(a.workload(name, every=every) for name in ("db", "web"))
        ask = placement.ask(a.deployment("shop", workloads=both, together=True), both[0])
        found = [slot for slot, _ in colocation.colocated_slots(ask, Slot(f"shop/db{place}"))]
        assert found == [f"shop/db{place}", f"shop/web{place}"]
        assert {colocation.group_key(slot) for slot in found} == {place}
