"""What waits for what."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.model import Run
from edge.runs import dependencies
from edge.runs.dependencies import Dependency
from tests.support import builders


def test_a_word_names_a_workload_and_how_it_has_to_end():
    """Well, where nothing else is said."""
    assert dependencies.parse_dependency("store") == Dependency("store", "done")
    assert dependencies.parse_dependency("send:failed") == Dependency("send", "failed")


def test_a_step_is_a_job_that_waits_for_another_job():
    """One that waits for a service has a cause of its own."""
    job = builders.workload(run=Run(), needs=("db", "collect"))
    assert dependencies.is_step(job, ["collect"])
    assert dependencies.job_dependencies(job, ["collect"]) == (Dependency("collect"),)
    assert not dependencies.is_step(job, ["other"])
    assert not dependencies.is_step(replace(job, run=None), ["collect"])


@pytest.mark.parametrize(
    ("needed", "found"),
    [
        ({"a": ["b"], "b": ["c"], "c": []}, ()),
        ({"a": ["b", "c"], "b": ["d"], "c": ["d"], "d": []}, ()),
        ({"a": ["a"]}, ("a", "a")),
        ({"x": ["a"], "a": ["b"], "b": ["c"], "c": ["a"]}, ("a", "b", "c", "a")),
        ({"a": ["not here"]}, ()),
    ],
)
def test_a_circle_is_named_whole(needed, found):
    """What leads into it is no part of it."""
    assert dependencies.find_cycle(needed) == found


@given(st.dictionaries(st.integers(0, 9), st.lists(st.integers(0, 9)), max_size=10))
def test_what_has_no_circle_can_be_put_in_order(drawn):
    """And what has one cannot."""
    needed = {str(key): [str(each) for each in found] for key, found in drawn.items()}
    left = {key: {each for each in found if each in needed} for key, found in needed.items()}
    while ready := [key for key, found in left.items() if not found & left.keys()]:
        for key in ready:
            del left[key]
    assert bool(dependencies.find_cycle(needed)) == bool(left)


def test_workloads_share_their_devices_where_both_are_on_all_of_them():
    """One in each site may be elsewhere there."""
    one = builders.workload(every="role=till")
    assert dependencies.is_colocated(one, replace(one, name="other"))
    assert not dependencies.is_colocated(one, replace(one, sites=("a",)))
    assert not dependencies.is_colocated(replace(one, every="site"), replace(one, every="site"))
    assert not dependencies.is_colocated(builders.workload(), builders.workload())


def test_whoever_waits_for_others_comes_after_them():
    """Also in a rollout that changes one at a time."""
    known = {"a": a_job("a"), "b": a_job("b", "a"), "c": a_job("c", "b", "a")}
    assert [dependencies.count_dependencies(known, name) for name in known] == [0, 1, 2]
    assert dependencies.count_dependencies({"a": a_job("a", "a")}, "a") == 0


def faults(*workloads, **changes):
    """Return what is wrong between workloads."""
    found = dependencies.find_problem({each.name: each for each in workloads}, **changes)
    return found.problem if found else ""


def a_job(name, *wanted, **changes):
    """Return a job on every device."""
    fields = {"every": "*", "run": Run(), "needs": wanted} | changes
    return builders.workload(name=name, **fields)


@pytest.mark.parametrize(
    ("workloads", "said"),
    [
        ([a_job("a"), a_job("b", "a")], ""),
        ([a_job("a"), a_job("b", "aa")], "did you mean a?"),
        ([a_job("a", run=None), a_job("b", "a:failed")], "it is not a job"),
        ([a_job("a"), a_job("b", "a:failed", run=None)], "wait for a failure"),
        ([a_job("a"), a_job("b", "a", run=Run(called=True))], "remove `called`"),
        ([a_job("a", run=Run(at="0 2 * * *")), a_job("b", "a", run=None)], "has a trigger"),
        ([a_job("a", "b"), a_job("b", "a")], "a needs b, which needs a"),
        (
            [a_job("a", run=Run(called=True)), a_job("b"), a_job("c", "a", "b")],
            "a and b start separately",
        ),
        ([a_job("a"), a_job("b"), a_job("c", "a", "b")], ""),
        ([a_job("a"), a_job("b", "a", every="")], "write together = true"),
    ],
)
def test_what_can_never_be_is_named(workloads, said):
    """Before anything is signed."""
    problem = faults(*workloads, is_together=False)
    assert said in problem if said else not problem


def test_one_device_for_all_of_a_file_is_enough():
    """Then nothing has to be said of each."""
    one, other = a_job("a", every=""), a_job("b", "a", every="")
    assert not faults(one, other, is_together=True)


def test_a_step_is_where_the_first_one_is():
    """Unless it says so itself."""
    first = a_job("a", every="role=till", failover="none")
    steps = {"a": first, "b": a_job("b", "a", every=""), "c": a_job("c", "b", every="")}
    found = dependencies.inherit_placement(steps, ["b", "c"])
    assert {each.every for each in found.values()} == {"role=till"}
    assert dependencies.inherit_placement(steps, ["c"])["b"].every == ""
    assert dependencies.inherit_placement({"a": a_job("a", "a")}, ["a"])
