"""Which run-once jobs run again after a restore."""

from types import SimpleNamespace

import pytest

from edge.api.nodes import ReplicaRow
from edge.model import Run
from edge.tools.ctl.volumes import restored_jobs
from tests.support import builders

WORKLOADS = (
    builders.workload("db"),
    builders.workload("fetch", run=Run()),
    builders.workload("migrate", run=Run(), needs=("db", "fetch")),
    builders.workload("unrelated", run=Run()),
    builders.workload("nightly", run=Run(at="0 0 * * *"), needs=("db",)),
)


def rows_at(site, node, state):
    common = {"deployment": "shop", "replica": "", "revision": 3, "wanted": 3, "healthy": True}
    return [
        ReplicaRow(
            **common, workload=e.name, slot=f"{e.name}@{node}", node=node, site=site, state=state
        )
        for e in WORKLOADS
    ]


@pytest.mark.parametrize(
    ("revision", "state", "expected"),
    [(2, "done", ["fetch@n2"]), (3, "done", []), (2, "failed", [])],
    ids=["older-data", "current-data", "failed-job"],
)
def test_repeats_the_workflows_that_use_the_data_on_its_own_device(revision, state, expected):
    deployment = builders.deployment("shop", 3, workloads=WORKLOADS)
    rows = [*rows_at("a", "n0", "done"), *rows_at("b", "n1", "done"), *rows_at("b", "n2", state)]
    node = SimpleNamespace(name="n2", site="b")
    jobs = restored_jobs.find_jobs(deployment, {"db"}, revision, rows, node)
    assert [each.slot for each in jobs] == expected
