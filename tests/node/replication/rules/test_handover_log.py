"""The entries that follow from a unit's roles on the device n1."""

import pytest

from edge.util.units import DAY, HOUR
from node.replication.model.inputs import UnitInput
from node.replication.model.lineage import Lineage
from node.replication.model.models import Snapshot, Unit
from node.replication.model.records import UnitRecord
from node.replication.rules.handover_log import HandoverLog, follow_role

UNIT = Unit(id="shop/db.1", slots=("shop/db.1",))
LAST_SYNC = Snapshot(unit=UNIT, volumes=(), lineage=Lineage(epoch=7), sync=3)


@pytest.mark.parametrize(
    ("roles", "states"),
    [
        ("primary released:n2 released:n2", ["released"]),
        ("released:n2 demoting:n2 copy", ["completed"]),
        ("released:n2 primary", ["cancelled"]),
        ("released:n2 demoting:n2 copy promoting", ["cancelled"]),
        ("released:n2 demoting:n2 copy promoting:n2 primary:n2 primary", ["accepted"]),
        ("promoting:n2 primary released:n3 demoting:n3", ["accepted", "completed"]),
        ("promoting:n2 primary demoting", ["failed-over"]),
        ("copy:n2 promoting primary", []),
    ],
)
def test_only_a_planned_move_leaves_a_release_or_a_receipt(roles, states):
    entries = ()
    for role, _, peer in (each.partition(":") for each in roles.split()):
        record = UnitRecord(unit=UNIT, role=role, peer=peer, snapshot=LAST_SYNC)
        inputs = UnitInput(me="n1", now=0.0, unit=UNIT, record=record, settings=None)
        entries = follow_role(entries, inputs)
    assert [each.state for each in entries] == states


def test_log_expires_after_a_day_but_not_on_a_jump_of_the_clock():
    log = HandoverLog(changed_at=0.0)
    assert log.is_expired(DAY, idle_for=HOUR)
    assert not log.is_expired(HOUR, idle_for=HOUR)
    assert not log.is_expired(DAY, idle_for=1.0)
