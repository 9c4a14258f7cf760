from typing import Any

import pytest

from edge.api.nodes import ReplicaRow
from hub.dashboard.model import replicas
from hub.dashboard.model.replicas import ReplicaSummary


def row(node: str = "n1", **changes: Any) -> ReplicaRow:
    """web/web.1 on a device, healthy and wanted there."""
    told = {"slot": "web/web.1", "state": "running", "healthy": True, "wanted": 1}
    return ReplicaRow(
        **{
            "deployment": "web",
            "workload": "web",
            "replica": "web.1",
            "revision": 1,
            "node": node,
            "site": "home",
            **told,
            **changes,
        }
    )


def fold(*rows: ReplicaRow, **words: str) -> ReplicaSummary:
    """What is shown of the slot."""
    (only,) = replicas.summarise_replicas(rows, words).values()
    return only


@pytest.mark.parametrize(
    ("state", "badge"),
    [
        ("dead", "down"),
        ("offline", "offline"),
        ("relayed", "isolated"),
        ("leaving", "inactive"),
        ("a word of tomorrow", "offline"),
    ],
)
def test_what_a_lost_device_ran_is_as_the_device(state: str, badge: str) -> None:
    """Red is for what runs nowhere: a silent device plays on."""
    assert fold(row(state="unknown", healthy=False), n1=state).badge == badge


@pytest.mark.parametrize(
    ("changes", "badge"),
    [
        ({"state": "pulling"}, "busy"),
        ({"state": "starting"}, "busy"),
        ({"state": "starting", "restarts": 3}, "down"),
        ({"state": "backing-off"}, "down"),
        ({"state": "waiting"}, "wait"),
        ({"state": "waiting", "node": ""}, "down"),
    ],
)
def test_a_replica_that_is_not_healthy_says_why(changes: Any, badge: str) -> None:
    """One that starts again and again serves nobody."""
    assert fold(row(**{"healthy": False, **changes})).badge == badge


def test_a_slot_that_changed_hands_is_where_it_serves() -> None:
    """The hub may not have taken it from the dead device yet."""
    lost = row("n1", state="unknown", healthy=False)
    taken = row("n2", wanted=0, term=2)
    for both in ([lost, taken], [taken, lost]):
        found = fold(*both, n1="dead", n2="ready")
        assert (found.row.node, found.badge) == ("n2", "ok")


def test_what_nobody_wants_any_more_is_not_shown() -> None:
    """It is about to be stopped."""
    assert replicas.summarise_replicas([row(wanted=0)], {}) == {}


def test_nobody_misses_what_belongs_to_a_newcomer() -> None:
    """It may run nothing before somebody lets it in: that is no outage."""
    waits = row("", replica="web@n9", slot="web/web@n9", healthy=False, state="waiting")
    assert replicas.summarise_replicas([waits], {"n9": "pending"}) == {}
    assert fold(waits, n9="cordoned").badge == "down"


def test_a_name_does_not_repeat_its_device() -> None:
    """People read it beside the device's name."""
    bound = fold(row(replica="web@n1", slot="web/web@n1"))
    assert (bound.name, bound.is_bound) == ("web/web", True)
    assert fold(row()).name == "web/web.1"
