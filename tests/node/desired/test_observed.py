"""The reconciler's last observation."""

from node.desired.observed import ObservedState
from tests.support import builders as a


def test_healthy_revision_is_zero_while_a_replica_starts():
    starting = a.status("web/web.2", 3, healthy=False)
    here = ObservedState(statuses=(a.status("web/web.1", 2), starting))
    assert [here.healthy_revision(f"web/web.{number}") for number in (1, 2, 3)] == [2, 0, 0]
