"""Which documents a neighbour may fetch, and which this device requests."""

import msgspec
import pytest

from edge import envelope
from node.uplink.neighbours import messages, sync_server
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
STORED = {each.stream: a.signed(each) for each in (a.trusted(), *DOCUMENTS)}
LEDGER = a.ledger_of(
    (a.signed(a.trusted()), *map(a.signed, DOCUMENTS)), me=N1.id, counts_uses=False
)
FOR_ALL = {
    "trust", "revocation", "plan/home", "voters/home", "deployment/moves",
    "deployment/ended", *(f"member/{each.id}" for each in (N1, N2, N3, FAR)),
    f"node/{N3.id}",
}  # fmt: skip
"""The streams that the hub sends to every device of the site."""


@pytest.mark.parametrize(
    ("neighbour", "more"),
    [(N2, set()), (N3, {"deployment/tills", "control/tills"}), (FAR, None)],
    ids=["n2", "n3", "far"],
)
def test_neighbour_gets_only_what_the_hub_would_send_it(neighbour, more):
    """A stolen device must not learn more than from the broker."""
    asked = tuple((stream, ()) for stream in LEDGER.heads)
    offered = set(sync_server.newer_document_names(asked, LEDGER, set(), neighbour.id))
    assert offered == (set() if more is None else FOR_ALL | more)


def test_offers_only_newer_undamaged_streams():
    for above, missing, offered in (
        ((1,), set(), ("deployment/ended",)),
        ((2,), set(), ()),
        ((1,), {"deployment/ended"}, ()),
    ):
        asked = (("deployment/ended", above), ("deployment/unknown", ()))
        assert sync_server.newer_document_names(asked, LEDGER, missing, N2.id) == offered


def test_member_is_bundled_with_its_voucher_and_node_document():
    fetch = ChunkRequest(1, f"member/{N3.id}", (), 0)
    read_envelopes = lambda stream: (STORED[stream],) if stream in STORED else ()  # noqa: E731
    bundle = envelope.unbundle(sync_server.build_document_batch(fetch, LEDGER, read_envelopes))
    streams = [a.decode_unverified(each)[0].stream for each in bundle]
    assert streams == ["voucher/v1", f"member/{N3.id}", f"node/{N3.id}"]


def test_bundle_omits_older_and_damaged_documents():
    """The neighbour would refuse them, which looks like an attack."""
    versions = [a.signed(a.deployment("moves", each)) for each in (1, 2, 3)]
    fetch = ChunkRequest(1, "deployment/moves", (1,), 0)
    bundle = sync_server.build_document_batch(fetch, LEDGER, lambda _: (b"{}", *versions))
    assert list(envelope.unbundle(bundle)) == versions[1:]


def test_wants_the_dependencies_of_the_site_plan():
    known = [a.signed(each) for each in (a.trusted(), a.voucher(), a.member(N1))]
    slots = (a.plan_slot("moves/web.1", N2),)
    plan = a.signed(a.plan(N1, N2, slots=slots))
    ledger = a.ledger_of([*known, plan], me=N1.id, counts_uses=False)
    assert dict(sync_server.documents_to_sync(ledger, {"trust"})) == {
        "trust": (0,),
        "revocation": (),
        "restricted-keys": (),
        "plan/home": (1, 1, 1),
        "voters/home": (),
        "network/home": (),
        "record/home": (),
        "stop/moves/": (),
        "stop/moves/home": (),
        "deployment/moves": (),
        f"member/{N2.id}": (),
        f"node/{N1.id}": (),
    }


def test_neighbours_can_read_the_request_with_the_longest_names():
    known = (a.trusted(), a.voucher(site="s" * 63), a.member(N1), a.deployment("d" * 63))
    ledger = a.ledger_of(map(a.signed, known), me=N1.id, counts_uses=False)
    held = sync_server.documents_to_sync(ledger, set())
    assert f"deployment/{'d' * 63}" in dict(held)
    for page in messages.paginate_document_versions(held):
        assert messages.decode(messages.encode(messages.VersionsRequest(number=1, held=page)))


def test_neighbours_facts_count_as_labels():
    works = a.deployment("arm", workloads=(a.workload(every="fact.arch=arm64"),))
    arm = a.site_member(N2, facts=a.facts(architecture="arm64"))
    plan = msgspec.structs.replace(a.plan(N1, N3, seq=2), members=(arm,))
    base = (a.trusted(), a.voucher(), a.member(N1), a.member(N2), a.member(N3))
    ledger = a.ledger_of(map(a.signed, (*base, works, plan)), me=N1.id)
    may = [sync_server.may_peer_fetch_document(each.id, works.stream, ledger) for each in (N2, N3)]
    assert may == [True, False]
