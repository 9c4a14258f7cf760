"""The chain of decisions behind a replica, and why a device is empty."""

from edge.api.hub import Event
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.fleet import explanations
from edge.placement import NodeView
from tests.support import builders as a

SLOT = "web/web.1"


def replica(**changes) -> ReplicaRow:
    """web/web.1, healthy on n2."""
    fields = {
        "deployment": "web",
        "workload": "web",
        "replica": "web.1",
        "revision": 3,
        "node": "n2",
        "site": "shop",
        "state": "running",
        "healthy": True,
        "slot": SLOT,
    }
    return ReplicaRow(**{**fields, **changes})


def event(number: int, kind: str, **parts) -> Event:
    """One of the hub's, at second ``number``."""
    subject = f"{parts.get('node', '')} s".strip()
    fields = {"at": float(number), "subject": subject, "text": f"event {number}"}
    return Event(**{"id": number, "kind": kind, **fields, **parts})


LOSS = [
    event(1, "accepted", deployment="web", version=2),
    event(2, "accepted", deployment="web", version=3, operator="ada"),
    event(3, "placed", slot=SLOT, node="n1", subject=SLOT, term=1),
    event(4, "started", node="n2"),
    event(5, "dead", node="n2", peer="n1"),
    event(6, "takeover", slot=SLOT, node="n2", peer="n1", cause="dead n1", term=2),
    event(7, "served", slot=SLOT, node="n2", cause=f"takeover {SLOT}"),
    event(8, "placed", slot="web/web.2", node="n3"),
    event(9, "accepted", deployment="api", version=3),
    event(10, "takeover", slot=SLOT, node="n2", subject=SLOT, term=2),
]


def test_the_chain_has_order_rule_loss_and_takeover():
    """What belongs to others, or to older versions, is left out."""
    (found,) = explanations.explain_replicas([replica()], LOSS)
    assert found.now == "healthy on n2, revision 3"
    assert found.waits_for == ""
    assert [(each.by, each.text) for each in found.steps] == [
        ("hub", "accepted: event 2, signed by ada"),
        ("hub", "placed: event 3"),
        ("n2", "dead n1: event 5"),
        ("n2", "takeover n1: event 6"),
        ("n2", "served: event 7"),
    ]


def test_whoever_took_a_replica_over_is_asked_what_it_saw():
    """Also a device that has lost the replica again since."""
    assert explanations.observing_devices(LOSS) == ["n2"]
    assert explanations.observing_devices(LOSS[:3]) == []


def test_a_replica_that_was_taken_over_is_told_once():
    """The hub goes on listing what the lost device said last."""
    lost = "n1 is dead; it was running when last heard from"
    rows = [
        replica(node="n1", state="unknown", healthy=False, reason=lost, term=1),
        replica(term=2),
        replica(slot="web/web.2", replica="web.2"),
    ]
    first, second = explanations.explain_replicas(rows, LOSS)
    assert (first.subject, first.now) == (SLOT, "healthy on n2, revision 3")
    assert first.elsewhere == (f"no longer on n1: {lost}",)
    assert (second.subject, second.elsewhere) == ("web/web.2", ())


def test_a_replica_on_its_way_is_told_once_too():
    """Where it serves; the other copy is about to take over."""
    rows = [replica(term=1), replica(node="n3", state="starting", healthy=False)]
    (found,) = explanations.explain_replicas(rows, ())
    assert found.now == "healthy on n2, revision 3"
    assert found.elsewhere == ("also on n3: starting, revision 3",)


def test_what_is_not_well_says_what_it_waits_for():
    """In the hub's own words."""
    row = replica(node="", state="waiting", healthy=False, reason="needs label gpu=1")
    (found,) = explanations.explain_replicas([row], ())
    assert found.now == "waiting nowhere, revision 3"
    assert found.waits_for == "needs label gpu=1"


def test_what_is_said_again_is_one_step():
    """A probe that fails every minute does not push out the cause."""
    again = [event(n, "unhealthy", slot=SLOT, node="n2", text="no") for n in range(99)]
    told = [event(0, "placed", slot=SLOT), *again]
    (found,) = explanations.explain_replicas([replica()], told)
    assert [each.text for each in found.steps] == ["placed: event 0", "unhealthy: no"]


def test_a_long_story_keeps_its_beginning_and_its_end():
    """The order behind it is the first thing asked for."""
    later = [event(n, "failing", slot=SLOT, node="n2") for n in range(3, 90)]
    done = [event(n, "action", slot=SLOT, node="n2") for n in range(90, 99)]
    (found,) = explanations.explain_replicas([replica()], [LOSS[1], *later, *done])
    steps = found.steps
    assert len(steps) == explanations.STEPS_MAX
    assert steps[0].text == "accepted: event 2, signed by ada"
    assert steps[-1].text == "failing: event 89"


def test_an_empty_device_says_why_of_each_workload():
    """Its labels, or that others have all there is."""
    shapes = (a.workload(require={"gpu": "1"}), a.workload("api"))
    deployments = [a.deployment(workloads=shapes)]
    elsewhere = [replica(workload="api", slot="web/api.1", replica="api.1")]
    view = NodeView(name="n3", site="shop")
    refused = explanations.placement_rejections(view, deployments, elsewhere)
    assert refused == {"web/api": "could run here, but runs on n2", "web/web": "needs label gpu=1"}
    row = NodeRow(name="n3", id="d-3", site="shop", labels={}, state="ready")
    found = explanations.explain_device(row, elsewhere, refused, LOSS)
    assert found.now == "ready, has nothing to run"
    assert "web/web: needs label gpu=1" in found.waits_for


def test_a_replica_is_called_by_any_of_its_names():
    """As `edgectl ps` shows them, or as a manifest does."""
    names = ("web", "web/web", "web.1", SLOT)
    assert all(explanations.matches_name(replica(), name) for name in names)
    assert not explanations.matches_name(replica(), "n2")
