from typing import get_args

from edge.api.nodes import NODE_STATES
from edge.model import ReplicaState
from hub.dashboard.model import badges


def test_every_word_of_the_hub_has_a_sign() -> None:
    """A new word would be shown as something that nobody hears."""
    assert set(NODE_STATES) == badges.DEVICE_BADGES.keys()
    assert {*get_args(ReplicaState)} - {"unknown"} == badges.REPLICA_BADGES.keys()


def test_the_worst_sign_is_the_one_to_look_at() -> None:
    """Where there is nothing, nothing is wrong."""
    assert badges.worst(["ok", "offline", "down", "warning"]) == "down"
    assert badges.worst([]) == "ok"


def test_signs_are_counted_the_worst_first() -> None:
    """So are they shown."""
    assert list(badges.count_badges(["ok", "down", "ok"]).items()) == [("down", 1), ("ok", 2)]
