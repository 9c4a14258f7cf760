"""Which moves of a replica with a ``busy`` probe a revision is responsible for."""

import pytest
from msgspec.structs import replace

from edge.model import Busy, Run, control_labels
from edge.names import Slot
from edge.tools.ctl.deploy.previews import busy_replicas
from edge.tools.ctl.deploy.previews.plan import ReplicaChange
from tests.support import builders

TILL = builders.workload("till", busy=Busy(tcp=":80", updates=True))
JOB = builders.workload("night", run=Run(at="0 2 * * *"))
MOVE = ReplicaChange(slot=Slot("shop/till.1"), workload="till", kind="moved", node="n2")


@pytest.mark.parametrize(("prefer", "expected"), [({}, []), ({"disk": "ssd"}, [MOVE.slot])])
def test_the_time_of_a_schedule_is_no_placement_setting(prefer, expected):
    old = builders.deployment("shop", workloads=(TILL, JOB))
    workloads = (replace(TILL, prefer=prefer), control_labels.with_scheduled_since(JOB, 100))
    new = builders.deployment("shop", 2, workloads=workloads)
    assert busy_replicas.find_moved_or_renamed(old, new, [MOVE], {}) == expected
