from typing import Any

import pytest

from edge.api.nodes import ReplicaRow
from edge.health import FleetRows, find_problems
from hub.dashboard.model import replicas
from hub.dashboard.model.replicas import ReplicaSummary
from tests.support.builders import empty_ledger


def row(node: str = "n1", **changes: Any) -> ReplicaRow:
    """Return web/web.1, healthy and assigned to the device."""
    defaults = {"slot": "web/web.1", "state": "running", "healthy": True, "wanted": 1}
    return ReplicaRow(
        **{
            "deployment": "web",
            "workload": "web",
            "replica": "web.1",
            "revision": 1,
            "node": node,
            "site": "home",
            **defaults,
            **changes,
        }
    )


def summarise(*rows: ReplicaRow, **states: str) -> ReplicaSummary:
    """Return the summary of the slot."""
    problems = find_problems(FleetRows(now=0, ledger=empty_ledger(), nodes=(), replicas=rows))
    (only,) = replicas.summarise_replicas(rows, states, problems).values()
    return only


@pytest.mark.parametrize(
    ("state", "badge"),
    [
        ("dead", "down"),
        ("offline", "offline"),
        ("relayed", "isolated"),
        ("leaving", "inactive"),
        ("a future state", "offline"),
    ],
)
def test_unknown_replica_gets_its_badge_from_the_device_state(state: str, badge: str) -> None:
    """Only a replica that runs nowhere is down; an offline device keeps running."""
    assert summarise(row(state="unknown", healthy=False), n1=state).badge == badge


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
def test_unhealthy_replica_gets_its_badge_from_its_own_state(changes: Any, badge: str) -> None:
    assert summarise(row(**{"healthy": False, **changes})).badge == badge


def test_moved_slot_is_shown_where_it_serves() -> None:
    """The hub may not have unassigned it from the dead device yet."""
    lost = row("n1", state="unknown", healthy=False)
    taken = row("n2", wanted=0, term=2)
    for both in ([lost, taken], [taken, lost]):
        result = summarise(*both, n1="dead", n2="ready")
        assert (result.row.node, result.badge) == ("n2", "ok")


def test_unassigned_replica_is_hidden() -> None:
    assert replicas.summarise_replicas([row(wanted=0)], {}, ()) == {}


def test_replica_of_a_pending_device_is_not_missing() -> None:
    """The device may run nothing until it is approved."""
    waits = row("", replica="web@n9", slot="web/web@n9", healthy=False, state="waiting")
    assert replicas.summarise_replicas([waits], {"n9": "pending"}, ()) == {}
    assert summarise(waits, n9="cordoned").badge == "down"


def test_display_name_omits_the_device() -> None:
    bound = summarise(row(replica="web@n1", slot="web/web@n1"))
    assert (bound.name, bound.is_bound) == ("web/web", True)
    assert summarise(row()).name == "web/web.1"
