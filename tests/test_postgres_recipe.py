"""The decisions of the shop's PostgreSQL recipe. tests/integration runs the whole recipe."""

import runpy
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.manual import DOCS

decisions = SimpleNamespace(**runpy.run_path(str(DOCS / "examples/shop/postgres/decisions.py")))
FIRST = decisions.Promotion("a", fence=1, position=100)
SECOND = decisions.Promotion("b", fence=2, position=200)
RIVAL = decisions.Promotion("c", fence=3, position=200)
STRANGER = decisions.Promotion("d", fence=1, position=100)
copies = st.frozensets(st.sampled_from("abcd"))


@pytest.mark.parametrize(
    ("own", "leader", "position", "action"),
    [
        pytest.param([FIRST], [FIRST], 900, "STREAM", id="the same leader"),
        pytest.param([FIRST], [FIRST, SECOND], 200, "STREAM", id="at the fork"),
        pytest.param([FIRST], [FIRST, SECOND], 201, "REWIND", id="past the fork"),
        pytest.param([FIRST, SECOND], [FIRST, RIVAL], 200, "CLONE", id="one timeline number"),
        pytest.param([FIRST, SECOND], [FIRST], 900, "WAIT", id="a deposed leader"),
        pytest.param([FIRST, RIVAL], [FIRST, SECOND], 900, "WAIT", id="a deposed rival"),
        pytest.param([STRANGER], [FIRST, SECOND], 900, "SET_ASIDE", id="another database"),
        pytest.param([], [FIRST], 900, "SET_ASIDE", id="data without a history"),
    ],
)
def test_a_standby_discards_only_what_the_leader_supersedes(own, leader, position, action):
    assert decisions.choose_action(own, leader, position) == decisions.Action[action]


@given(required=copies, following=copies, min_copies=st.integers(1, 4))
def test_commits_wait_for_every_required_copy_or_for_ever(required, following, min_copies):
    synchronous = decisions.choose_synchronous(required, following, min_copies)
    if synchronous is not None:
        assert required <= synchronous <= following
        assert len(synchronous) + 1 >= min_copies


def test_a_leader_commits_alone_only_if_one_copy_is_enough():
    assert decisions.choose_synchronous(set(), set(), min_copies=1) == set()
    assert decisions.choose_synchronous(set(), set(), min_copies=2) is None


def test_the_list_does_not_shrink_below_min_copies():
    assert decisions.choose_standbys({"a"}, min_copies=2) == {"a"}
    assert decisions.choose_standbys(set(), min_copies=2) is None
