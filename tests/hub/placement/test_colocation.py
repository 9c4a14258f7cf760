"""Slots that share a device follow each other, whatever is known of each."""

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


def test_one_that_stays_keeps_the_others():
    """It has no cause to go, so they have none."""
    held = {DB: N1, WEB: N1}
    assert colocation.keep_together(ALL, {DB: N2, WEB: N1}, held) == held
    assert colocation.keep_together(ALL, {DB: N2, WEB: N2}, held) == {DB: N2, WEB: N2}


def test_others_go_their_own_way():
    """Nobody said that they belong together."""
    apart = {"shop": a.deployment("shop", workloads=SHOP.workloads)}
    places = {DB: N2, WEB: N1}
    assert colocation.keep_together(apart, places, places) == places


def test_who_took_one_over_has_all():
    """Also what has not started there yet, in a term above the last one."""
    taken = {DB: (N2, a.place(DB, version=3, term=2))}
    found = colocation.extend_takeovers(ALL, taken, {DB: 1, WEB: 4})
    assert found[WEB] == (N2, a.place(WEB, version=3, term=5))
    assert found[DB] == taken[DB]


def test_of_two_that_have_parts_the_higher_term_has_all():
    """As the devices settle it."""
    taken = {DB: (N1, a.place(DB, term=2)), WEB: (N2, a.place(WEB, term=3))}
    found = colocation.extend_takeovers(ALL, taken, {})
    assert {node for node, _ in found.values()} == {N2}
