"""Which stored documents a report lists."""

from edge.trust import Ledger
from node.desired import inventory
from tests.node.desired.ledgers import N1, N2, device
from tests.support import builders as a

SLOT = a.plan_slot("web/web.1", N2)
PLAN = a.plan(seq=7, slots=(SLOT,), members=(a.site_member(N2, node_version=1),))


def streams(ledger: Ledger, *missing: str) -> set[str]:
    return {each.stream for each in inventory.stored_documents(ledger, set(missing))}


COMPLETE = (a.member(N2), a.node(N2), a.deployment(), PLAN)


def test_site_plan_represents_the_neighbours_documents():
    ledger = device(a.voucher("v2"), *COMPLETE, a.node(N1), a.voters(N1))
    own = {"trust", "voucher/v1", f"member/{N1.id}", f"node/{N1.id}"}
    shared = {"deployment/web", "voters/home", "plan/home"}
    assert streams(ledger) == own | shared
    plan = next(e for e in inventory.stored_documents(ledger, set()) if e.stream == "plan/home")
    assert (plan.version, plan.digest) == (7, a.digest(PLAN))


def test_plan_is_listed_only_with_all_its_dependencies():
    """Otherwise the hub resends it together with them."""
    ledger = device(*COMPLETE)
    assert "plan/home" in streams(ledger)
    assert "plan/home" not in streams(ledger, "deployment/web")
    for left_out in COMPLETE[:-1]:
        rest = [each for each in COMPLETE if each not in (left_out, a.node(N2))]
        assert "plan/home" not in streams(device(*rest))


def test_newer_documents_and_tombstones_satisfy_the_plan():
    ledger = device(*COMPLETE, a.tombstone(), a.node(N2, 2))
    assert "plan/home" in streams(ledger)


def test_revoked_neighbour_needs_no_documents():
    out = a.revocation(devices=(N2.id,))
    assert "plan/home" in streams(device(out, a.deployment(), PLAN))


def test_plan_of_another_site_is_not_listed():
    ledger = device(*COMPLETE, a.node(N1, site="vault"))
    assert "plan/home" not in streams(ledger)
