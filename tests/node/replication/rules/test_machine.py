"""When a unit's state machine cancels the order in progress."""

import pytest

from edge.model.replication import Replicate
from node.replication.model.inputs import LocalReplicas, PeerData, UnitInput
from node.replication.model.lineage import Lineage
from node.replication.model.models import Snapshot, Unit
from node.replication.model.notices import Notice
from node.replication.model.orders import ReceiveOrder, SyncOffer
from node.replication.model.records import UnitRecord
from node.replication.rules.machine import UnitMachine
from node.replication.rules.waiting import OriginalTracker

UNIT = Unit(id="db/db.1", slots=("db/db.1",))
SNAPSHOT = Snapshot(unit=UNIT, volumes=(), lineage=Lineage(generation=1), sync=50, taken_at=1000.0)


@pytest.mark.parametrize("is_hung", [False, True])
@pytest.mark.parametrize("is_due", [False, True])
def test_sync_from_a_sick_sender_is_cancelled_if_it_hangs_or_delays_a_takeover(is_hung, is_due):
    """A sync that never ends would keep the standby from taking over."""
    notice = Notice("primary", 1, SNAPSHOT.position)
    sender = PeerData(device="a", notice=notice, is_present=False, is_hung=is_hung)
    record = UnitRecord(unit=UNIT, role="copy", peer="a")
    inputs = UnitInput(
        me="b",
        now=3600.0 if is_due else 0.0,
        uptime=3600.0,
        local=LocalReplicas(is_assigned=True),
        unit=UNIT,
        record=record,
        settings=Replicate(),
        peers=(sender,),
        reachable=frozenset({"a"}),
    )
    machine = UnitMachine(
        original=OriginalTracker(lost_at=0.0, writes_ended_at=0.0),
        order=ReceiveOrder(SyncOffer(snapshot=SNAPSHOT, mode="snapshot"), connection=None),
    )
    assert machine.is_order_wanted(inputs) != (is_hung or is_due)
