"""The start order of workloads on one device."""

import pytest
from msgspec.structs import replace

from edge.model import ReplicaState, ReplicaStatus, Run
from node.reconcile import start_order
from tests.support.replicas import a_container, a_replica, a_workload, exited
from tests.support.stateful import DATA

MIGRATE = a_replica("web/migrate.1", workload=a_workload(name="migrate", run=Run()))
DB = a_replica("web/db.1", workload=a_workload(name="db"))
WEB = a_replica(workload=a_workload(needs=("db", "migrate")))


def status(
    name: str, state: ReplicaState = "running", version: int = 1, *, healthy: bool = True
) -> ReplicaStatus:
    return ReplicaStatus(
        slot=f"web/{name}.1",
        deployment="web",
        workload=name,
        version=version,
        state=state,
        healthy=healthy,
    )


@pytest.mark.parametrize(
    ("statuses", "waits_for"),
    [
        ([], "waiting for db"),
        ([status("db", healthy=False), status("migrate", "done")], "waiting for db"),
        ([status("db")], "waiting for migrate"),
        ([status("db"), status("migrate")], "waiting for migrate"),
        ([status("db"), status("migrate", "done", 2)], "waiting for migrate"),
        ([status("db"), status("migrate", "done")], ""),
        ([status("db", version=7), status("migrate", "done")], ""),
    ],
)
def test_service_waits_for_its_needs(statuses, waits_for):
    """A needed service may have any revision; a needed job must have the same."""
    *others, web = start_order.wait_for_dependencies([MIGRATE, DB, WEB], statuses)
    assert web.waits_for == waits_for
    assert others == [MIGRATE, DB]


def test_existing_wait_reason_is_kept():
    waiting = replace(WEB, waits_for="waiting for secret web/t")
    assert start_order.wait_for_dependencies([waiting], []) == (waiting,)


def test_workflow_steps_are_not_ordered_here():
    step = a_replica(
        "web/s.1", workload=a_workload(name="s", run=Run(), needs=("migrate",)), inputs=("migrate",)
    )
    assert start_order.wait_for_dependencies([MIGRATE, step], []) == (MIGRATE, step)


def test_a_renamed_workload_opens_its_volume_after_the_old_one_stopped() -> None:
    renamed = a_replica("web/pg.1", workload=a_workload(name="pg", volumes=DATA))
    old = a_container(DB)
    waiting, stateless = start_order.wait_for_removed_workloads((renamed, WEB), [old])
    assert (bool(waiting.waits_for), stateless.waits_for) == (True, "")
    assert start_order.wait_for_removed_workloads((renamed,), [exited(old)]) == (renamed,)
    assert start_order.wait_for_removed_workloads((renamed, DB), [old]) == (renamed, DB)
