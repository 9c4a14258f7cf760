"""When a crash loop gets a new container."""

import pytest

from node.containers import written_files
from node.containers.actions import Create, Remove, Start, Stop
from node.reconcile import next_step
from node.reconcile.backoff import RestartRecord
from node.reconcile.recreation import (
    FAILURES_BEFORE_CHECK,
    RecreationTracker,
)
from tests.support import planning
from tests.support.replicas import HOST, a_container, a_replica, exited


def crash_loop(tracker: RecreationTracker, paths) -> list[int]:
    """Return the failures at which the container is recreated."""
    recreated = []
    for failures in range(100):
        record = RestartRecord(failures=failures)
        container = f"container-{len(recreated)}"
        tracker.forget_ended_loops({"web": record})
        if tracker.is_check_due("web", record):
            tracker.record_files("web", record, container, paths)
        if container in tracker.containers():
            recreated.append(failures)
    return recreated


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        ((), []),
        (("/run/dbus/pid", "/app/server.pid"), [FAILURES_BEFORE_CHECK]),
        (("/app/pid", "/app/logs/out.log", "/app/uploads/"), [FAILURES_BEFORE_CHECK]),
        (("/run/dbus/pid", "/app/orders"), []),
        (("/run/dbus/pid", "/tmp/orders.sqlite"), []),
        (None, []),
    ],
)
def test_each_crash_loop_gets_at_most_one_new_container(paths, expected):
    tracker = RecreationTracker()
    assert [crash_loop(tracker, paths) for _ in range(2)] == [expected, expected]


def test_data_written_after_the_check_keeps_the_container():
    tracker = RecreationTracker()
    tracker.record_files("web", RestartRecord(), "old", ["/run/pid"])
    assert tracker.confirm_removal("old", ["/run/pid"])
    assert not tracker.confirm_removal("old", ["/run/pid", "/app/orders"])
    assert not tracker.containers()
    assert "/app/orders" in tracker.advice()["old"]


def test_running_container_is_recreated_only_once_it_is_unhealthy():
    wanted = a_replica()
    device = planning.ready(wanted)
    old = planning.running(device.model, wanted)
    selected = frozenset({old.id})
    assert not device.plan([wanted], to_recreate=selected).actions
    plan = device.plan([wanted], to_recreate=selected, verdicts={old.process_key: "unhealthy"})
    assert planning.kinds(plan) == [Stop]
    device.model.perform(plan.actions[0])
    assert planning.kinds(device.plan([wanted], to_recreate=selected)) == [Remove, Create, Start]


@pytest.mark.parametrize(
    ("error", "expected"),
    [("write: No space left on device", [Start]), ("layer not known", [Remove, Create, Start])],
)
def test_full_disk_does_not_cost_a_container_its_files(error, expected):
    wanted = a_replica()
    inputs = next_step.ReplicaStepInput(
        replica=wanted,
        host=HOST,
        current=exited(a_container(wanted)),
        record=RestartRecord(failed_actions=10, problem=error),
        now=0.0,
    )
    assert [type(action) for action in next_step.start_actions(inputs)] == expected


def test_mount_points_and_parent_folders_are_not_written_files():
    changes = ("/etc", "/srv", "/srv/data", "/app", "/app/db")
    assert written_files.select_written_files(changes, ["/srv/data/"]) == ("/app/db",)


def test_data_is_named_before_temporary_files():
    paths = [*(f"/run/{number}" for number in range(100)), "/srv/db"]
    assert "/srv/db" in written_files.describe_loss(paths)
