"""A plan warns if a renamed strict workload may overlap with its old replica."""

import pytest

from edge.ctl.deploy.previews import strict_renames
from edge.ctl.deploy.previews.impact import ImpactInput
from edge.ctl.deploy.previews.plan import ReplicaChange
from edge.placement import NodeView
from tests.support import builders


def warnings(target="n1", schema=12, offline=(), failover="strict"):
    before, after = (
        builders.deployment(workloads=(builders.workload(name, failover=failover),))
        for name in ("old", "new")
    )
    nodes = {name: NodeView(name=name, site="a", schema=schema) for name in ("n1", "n2")}
    inputs = ImpactInput(before=before, after=after, nodes=nodes, unavailable=frozenset(offline))
    changes = (
        ReplicaChange(slot="web/old.1", workload="old", kind="removed", node="", before="n1"),
        ReplicaChange(slot="web/new.1", workload="new", kind="new", node=target),
    )
    return list(strict_renames.overlap_warnings(inputs, changes))


@pytest.mark.parametrize("cause", [{"target": "n2"}, {"schema": 11}, {"offline": ["n1"]}])
def test_warns_unless_one_current_device_orders_both(cause):
    assert not warnings()
    assert len(warnings(**cause)) == 1
    assert not warnings(**cause, failover="available")
