"""A plan warns if a renamed strict workload may overlap with its old replica."""

import pytest

from edge.ctl.deploy.previews.impact import ImpactInput
from edge.ctl.deploy.previews.layout_edits import strict_renames
from edge.ctl.deploy.previews.plan import ReplicaChange
from edge.placement import NodeView
from edge.site_features import TRANSITIONS_FEATURE
from tests.support import builders


def warnings(name="new", modes=("strict", "strict"), older_site="b"):
    before, after = (
        builders.deployment(workloads=(builders.workload(each, failover=mode),))
        for each, mode in zip(("old", name), modes, strict=True)
    )
    nodes = {
        "n1": NodeView(name="n1", site="a", schema=12, features=(TRANSITIONS_FEATURE,)),
        "n2": NodeView(name="n2", site=older_site, schema=12),
    }
    inputs = ImpactInput(before=before, after=after, nodes=nodes)
    change = ReplicaChange(slot="web/old.1", workload="old", kind="removed", node="", before="n1")
    return list(strict_renames.overlap_warnings(inputs, [change]))


def test_warns_of_a_rename_only_at_a_site_with_an_older_device():
    assert not warnings()
    assert len(warnings(older_site="a")) == 1
    assert not warnings(older_site="a", modes=("available", "available"))


@pytest.mark.parametrize("modes", [("available", "strict"), ("none", "strict"), ("strict", "none")])
def test_warns_of_a_change_of_the_mode(modes):
    assert len(warnings("old", modes)) == 1
    assert not warnings("old")


@pytest.mark.parametrize("modes", [("available", "strict"), ("strict", "available")])
def test_warns_of_a_rename_that_also_changes_the_mode(modes):
    assert len(warnings(modes=modes)) == 1
