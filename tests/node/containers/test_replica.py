"""Container states, combining Podman's and the kernel's view."""

from msgspec.structs import replace

from tests.support.replicas import a_container, a_replica, a_workload, exited

ALIVE = a_container(a_replica())


def test_running_needs_both_podman_and_the_kernel():
    """Podman reports "running" forever if conmon died."""
    assert ALIVE.is_running
    assert not replace(ALIVE, is_alive=False).is_running


def test_container_is_lost_if_podman_reports_a_dead_process():
    dead = replace(ALIVE, is_alive=False)
    assert dead.is_running_without_process
    assert replace(dead, state="stopping").is_running_without_process
    assert not exited(ALIVE).is_running_without_process


def test_process_key_changes_with_every_start():
    assert replace(ALIVE, pid=7).process_key != ALIVE.process_key
    assert replace(ALIVE, started_at=7).process_key != ALIVE.process_key


def test_only_strict_failover_makes_a_replica_strict():
    assert a_replica(workload=a_workload(failover="strict")).is_at_most_once
    assert not a_replica(workload=a_workload(failover="available")).is_at_most_once
