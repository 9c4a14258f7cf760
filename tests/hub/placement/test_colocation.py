"""Co-located slots move and fail over together."""

from edge.names import NodeName, Slot
from hub.placement import colocation
from tests.support import builders as a

DB, WEB = Slot("shop/db.1"), Slot("shop/web.1")
N1, N2 = NodeName("n1"), NodeName("n2")
SHOP = a.deployment(
    "shop",
    workloads=tuple(a.workload(each, failover="available") for each in ("db", "web")),
    together=True,
)
ALL = {"shop": SHOP}


def test_slot_that_stays_keeps_its_group_in_place():
    held = {DB: N1, WEB: N1}
    assert colocation.keep_colocated_together(ALL, {DB: N2, WEB: N1}, held) == held
    assert colocation.keep_colocated_together(ALL, {DB: N2, WEB: N2}, held) == {DB: N2, WEB: N2}


def test_slots_that_are_not_colocated_move_separately():
    apart = {"shop": a.deployment("shop", workloads=SHOP.workloads)}
    places = {DB: N2, WEB: N1}
    assert colocation.keep_colocated_together(apart, places, places) == places


def test_takeover_extends_to_the_whole_group():
    taken = {DB: (N2, a.place(DB, version=3, term=2))}
    result = colocation.include_colocated_in_failover(ALL, taken, {DB: 1, WEB: 4})
    assert result[WEB] == (N2, a.place(WEB, version=3, term=5))
    assert result[DB] == taken[DB]


def test_higher_term_gets_the_whole_group():
    taken = {DB: (N1, a.place(DB, term=2)), WEB: (N2, a.place(WEB, term=3))}
    result = colocation.include_colocated_in_failover(ALL, taken, {})
    assert {node for node, _ in result.values()} == {N2}
