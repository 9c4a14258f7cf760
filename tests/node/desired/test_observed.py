"""What the site decides by: the work's last look."""

from node.desired.observed import ObservedState
from tests.support import builders as a


def test_a_slot_serves_in_the_version_that_is_healthy():
    """A copy that starts serves nobody yet."""
    starting = a.status("web/web.2", 3, healthy=False)
    here = ObservedState(statuses=(a.status("web/web.1", 2), starting))
    assert [here.healthy_revision(f"web/web.{number}") for number in (1, 2, 3)] == [2, 0, 0]
