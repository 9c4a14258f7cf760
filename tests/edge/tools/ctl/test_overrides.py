"""What `scale`, `stop` and `start` change in a workload, and how they undo it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.documents import Scope
from edge.model import Hours, Run, Scale, control_labels
from edge.rollout import replacement
from edge.tools.ctl.deploy.revisions import overrides
from edge.trust import authority
from tests.support import builders as a

SETTINGS = (
    {"replicas": 3, "prefer": {"disk": "ssd"}},
    {"replicas": 0, "every": "*"},
    {"replicas": 0, "every": "site"},
    {"replicas": 0, "every": "role=till", "require": {"disk": "ssd"}},
    {"replicas": 0, "every": "role=till", "require": {"role": "till"}},
    {"replicas": 2, "scale": Scale(max=5, cpu=70)},
    {"replicas": 1, "run": Run(at="0 3 * * *")},
    {"replicas": 1, "run": Run(http=8080)},
    {"replicas": 1, "hours": Hours(opens="0 8 * * *", lasts=3600)},
)


@pytest.mark.parametrize("settings", SETTINGS)
def test_start_restores_what_was_stopped_even_twice(settings):
    workload = a.workload(**settings)
    stopped = overrides.stop_workload(workload)
    assert overrides.is_stopped(stopped)
    assert (stopped.replicas, stopped.every, stopped.scale) == (0, "", None)
    assert overrides.stop_workload(stopped) == stopped
    assert overrides.start_workload(stopped) == workload


@given(st.integers(0, 3), st.lists(st.integers(1, 4)))
def test_any_scaling_remembers_the_manifest_and_the_last_count(first, counts):
    workload = original = a.workload(replicas=first)
    for count in counts:
        workload = overrides.scale_workload(workload, count)
        assert workload.replicas == count
    last = counts[-1] if counts else first
    workload = overrides.stop_workload(workload)
    assert overrides.start_workload(workload).replicas == last
    assert overrides.without_overrides(workload) == original
    assert replacement.can_keep_container(original, workload)


def test_a_stopped_workload_stays_within_the_scope_of_its_operator():
    stopped = overrides.stop_workload(a.workload(replicas=0, every="role=till"))
    assert authority.scope_covers_workload(Scope(name="tills", labels={"role": "till"}), stopped)


def test_a_label_from_a_manifest_is_not_an_override():
    workload = a.workload(replicas=0, prefer={control_labels.STOPPED_LABEL: "yes"})
    assert not overrides.is_stopped(workload)
    assert overrides.start_workload(workload) == workload


def test_finds_workloads_that_need_a_stopped_one():
    db, app = a.workload("db", replicas=1), a.workload("app", replicas=1, needs=("db",))
    assert overrides.unmet_dependencies((overrides.stop_workload(db), app)) == {("app", "db")}
    assert not overrides.unmet_dependencies((db, overrides.stop_workload(app)))
