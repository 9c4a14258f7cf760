"""Choosing which container of a slot gets new connections."""

import pytest
from msgspec.structs import replace

from edge.model import ReplicaStatus
from node.network.backends import select_backends
from tests.support.replicas import HEALTH, a_container, a_replica, a_workload

OLD = a_replica(version=1, workload=a_workload(health=HEALTH))
NEW = a_replica(version=2, workload=a_workload(health=HEALTH))
FIRST, SECOND = a_container(OLD, 1), a_container(NEW, 2)


def status(*, healthy):
    return ReplicaStatus(
        slot="web/web.1",
        deployment="web",
        workload="web",
        version=2,
        state="running",
        healthy=healthy,
    )


@pytest.mark.parametrize(("healthy", "expected"), [(False, FIRST.name), (True, SECOND.name)])
def test_the_old_copy_serves_until_the_new_one_is_healthy(healthy, expected):
    backends = select_backends([SECOND, FIRST], [status(healthy=healthy)], {NEW.slot: NEW}, {})
    assert backends == {expected}


def test_blue_replica_serves_until_promotion():
    backends = select_backends(
        [FIRST, SECOND], [status(healthy=True)], {NEW.slot: NEW}, {OLD.slot: OLD}
    )
    assert backends == {FIRST.name}


def test_single_copy_serves_when_healthy_or_without_a_health_check():
    newer = {NEW.slot: NEW}
    assert select_backends([SECOND], [status(healthy=False)], newer, {}) == frozenset()
    assert select_backends([SECOND], [status(healthy=True)], newer, {}) == {SECOND.name}
    plain = {NEW.slot: replace(NEW, workload=a_workload())}
    assert select_backends([SECOND], [status(healthy=False)], plain, {}) == {SECOND.name}
    stopped = replace(SECOND, state="exited")
    assert select_backends([stopped], [status(healthy=True)], newer, {}) == frozenset()
