from typing import get_args

from edge.api.nodes import STATES
from edge.model import ReplicaState
from hub.dashboard.seen import badges


def test_every_word_of_the_hub_has_a_sign() -> None:
    """A new word would be shown as something that nobody hears."""
    assert set(STATES) == badges.OF_DEVICES.keys()
    assert {*get_args(ReplicaState)} - {"unknown"} == badges.OF_REPLICAS.keys()


def test_the_worst_sign_is_the_one_to_look_at() -> None:
    """Where there is nothing, nothing is wrong."""
    assert badges.worst(["ok", "offline", "down", "warning"]) == "down"
    assert badges.worst([]) == "ok"


def test_signs_are_counted_the_worst_first() -> None:
    """So are they shown."""
    assert list(badges.tally(["ok", "down", "ok"]).items()) == [("down", 1), ("ok", 2)]
