"""Which copy of a slot connections go to."""

import pytest
from msgspec.structs import replace

from edge.model import ReplicaStatus
from node.network.backends import select_backends
from tests.support.replicas import HEALTH, a_container, a_replica, a_workload

OLD = a_replica(version=1, workload=a_workload(health=HEALTH))
NEW = a_replica(version=2, workload=a_workload(health=HEALTH))
FIRST, SECOND = a_container(OLD, 1), a_container(NEW, 2)


def status(*, healthy):
    """How the slot does."""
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
    """No connection goes to one that does not answer yet."""
    found = select_backends([SECOND, FIRST], [status(healthy=healthy)], {NEW.slot: NEW}, {})
    assert found == {expected}


def test_an_elder_serves_until_it_is_followed():
    """The newer copy may be as healthy as it likes."""
    found = select_backends(
        [FIRST, SECOND], [status(healthy=True)], {NEW.slot: NEW}, {OLD.slot: OLD}
    )
    assert found == {FIRST.name}


def test_one_copy_serves_when_its_probe_is_content():
    """Without a probe, when it runs."""
    newer = {NEW.slot: NEW}
    assert select_backends([SECOND], [status(healthy=False)], newer, {}) == frozenset()
    assert select_backends([SECOND], [status(healthy=True)], newer, {}) == {SECOND.name}
    plain = {NEW.slot: replace(NEW, workload=a_workload())}
    assert select_backends([SECOND], [status(healthy=False)], plain, {}) == {SECOND.name}
    stopped = replace(SECOND, state="exited")
    assert select_backends([stopped], [status(healthy=True)], newer, {}) == frozenset()
