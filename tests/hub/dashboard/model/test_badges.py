from typing import get_args

from edge.api.nodes import NODE_STATES
from edge.model import ReplicaState
from hub.dashboard.model import badges


def test_every_device_and_replica_state_has_a_badge() -> None:
    """A state without a badge would be shown as offline."""
    assert set(NODE_STATES) == badges.DEVICE_BADGES.keys()
    assert {*get_args(ReplicaState)} - {"unknown"} == badges.REPLICA_BADGES.keys()


def test_worst_returns_the_most_severe_badge() -> None:
    assert badges.worst_badge(["ok", "offline", "down", "warning"]) == "down"
    assert badges.worst_badge([]) == "ok"


def test_badges_are_counted_worst_first() -> None:
    assert list(badges.count_badges(["ok", "down", "ok"]).items()) == [("down", 1), ("ok", 2)]
