"""What a neighbour may have of the documents here, and what we want of its."""

import msgspec
import pytest

from edge import envelope
from node.uplink.neighbours import sync_server
from node.uplink.neighbours.messages import ChunkRequest
from tests.support import builders as a

N1, N2, N3, FAR = (a.Device(name) for name in ("n1", "n2", "n3", "far"))
ELSEWHERE = a.workload(every="*", sites=("shop",))
LABELLED = a.workload(every="role=till")
DOCUMENTS = (
    a.voucher(),
    a.voucher("v2", site="shop", key=a.signing_key("join v2").public),
    *(a.member(each) for each in (N1, N2, N3)),
    a.member(FAR, voucher="v2"),
    a.node(N3, labels={"role": "till"}),
    a.revocation(),
    a.voters(N1),
    a.deployment("moves"),
    a.deployment("tills", workloads=(LABELLED,)),
    a.deployment("shops", workloads=(ELSEWHERE,)),
    a.deployment("ended"),
    a.tombstone("ended"),
    a.control("tills"),
    a.secret("tills/key", N1),
    a.assignment(N1),
    a.plan(N1, N2, N3, slots=(a.plan_slot("moves/web.1", N1),)),
    a.beacon(),
)
KEPT = {each.stream: a.signed(each) for each in (a.trusted(), *DOCUMENTS)}
LEDGER = a.ledger_of(
    (a.signed(a.trusted()), *map(a.signed, DOCUMENTS)), me=N1.id, counts_uses=False
)
FOR_ALL = {
    "trust", "revocation", "plan/home", "voters/home", "deployment/moves",
    "deployment/ended", *(f"member/{each.id}" for each in (N1, N2, N3, FAR)),
    f"node/{N3.id}",
}  # fmt: skip
"""What the hub gives every device of the site."""


@pytest.mark.parametrize(
    ("neighbour", "more"),
    [(N2, set()), (N3, {"deployment/tills", "control/tills"}), (FAR, None)],
    ids=["n2", "n3", "far"],
)
def test_a_neighbour_gets_what_its_hub_would_give_it(neighbour, more):
    """A stolen device reads no more of others' than before; another site's nothing."""
    asked = tuple((stream, ()) for stream in LEDGER.heads)
    found = set(sync_server.newer_streams(asked, LEDGER, set(), neighbour.id))
    assert found == (set() if more is None else FOR_ALL | more)


def test_only_what_is_newer_and_at_hand_is_offered():
    """A damaged document is known by its number only."""
    for above, missing, found in (
        ((1,), set(), ("deployment/ended",)),
        ((2,), set(), ()),
        ((1,), {"deployment/ended"}, ()),
    ):
        asked = (("deployment/ended", above), ("deployment/unknown", ()))
        assert sync_server.newer_streams(asked, LEDGER, missing, N2.id) == found


def test_a_member_comes_with_what_it_is_judged_by():
    """Its token before it, the operator's word on it behind."""
    fetch = ChunkRequest(1, f"member/{N3.id}", (), 0)
    kept = lambda stream: (KEPT[stream],) if stream in KEPT else ()  # noqa: E731
    bundle = envelope.unbundle(sync_server.build_bundle(fetch, LEDGER, kept))
    streams = [a.opened(each)[0].stream for each in bundle]
    assert streams == ["voucher/v1", f"member/{N3.id}", f"node/{N3.id}"]


def test_nothing_older_than_what_is_held_is_handed_on():
    """It would be refused there, and look like an attack. What is damaged is left."""
    versions = [a.signed(a.deployment("moves", each)) for each in (1, 2, 3)]
    fetch = ChunkRequest(1, "deployment/moves", (1,), 0)
    bundle = sync_server.build_bundle(fetch, LEDGER, lambda _: (b"{}", *versions))
    assert list(envelope.unbundle(bundle)) == versions[1:]


def test_what_a_plan_rests_on_is_asked_for():
    """A neighbour that joined meanwhile, and work that may have to be taken over."""
    known = [a.signed(each) for each in (a.trusted(), a.voucher(), a.member(N1))]
    slots = (a.plan_slot("moves/web.1", N2),)
    plan = a.signed(a.plan(N1, N2, slots=slots))
    ledger = a.ledger_of([*known, plan], me=N1.id, counts_uses=False)
    assert dict(sync_server.wanted_streams(ledger, {"trust"})) == {
        "trust": (0,),
        "revocation": (),
        "plan/home": (1, 1, 1),
        "voters/home": (),
        "deployment/moves": (),
        f"member/{N2.id}": (),
        f"node/{N1.id}": (),
    }


def test_a_fact_of_the_neighbour_counts_like_a_label():
    """Work may ask for the architecture of a device."""
    works = a.deployment("arm", workloads=(a.workload(every="fact.arch=arm64"),))
    arm = a.site_member(N2, facts=a.facts(architecture="arm64"))
    plan = msgspec.structs.replace(a.plan(N1, N3, seq=2), members=(arm,))
    base = (a.trusted(), a.voucher(), a.member(N1), a.member(N2), a.member(N3))
    ledger = a.ledger_of(map(a.signed, (*base, works, plan)), me=N1.id)
    may = [sync_server.may_fetch(each.id, works.stream, ledger) for each in (N2, N3)]
    assert may == [True, False]
