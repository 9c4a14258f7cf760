"""When a write to a unit's volumes may be lost."""

from types import SimpleNamespace

import pytest

from node.replication.model.models import Unit
from node.replication.model.records import UnitRecord
from node.replication.rules import states
from node.replication.rules.moves import Move, MoveGoal

UNIT = Unit(id="db/postgres.1", slots=("db/postgres.1",), volumes=("data",))
PRIMARY = UnitRecord(unit=UNIT, role="primary")


def test_a_handover_begins_with_the_move_and_not_with_the_change_of_role():
    rules = states.state_for(PRIMARY, states.NoData(), 0.0)
    assert not states.is_in_handover(PRIMARY, rules, None)
    rules.move = Move(goal=MoveGoal(cause="request"))
    assert states.is_in_handover(PRIMARY, rules, None)


@pytest.mark.parametrize("role", ["released", "promoting", "demoting", "diverging"])
def test_every_temporary_role_is_a_handover(role):
    assert states.is_in_handover(UnitRecord(unit=UNIT, role=role), None, None)


@pytest.mark.parametrize("has_moved", [False, True])
def test_a_handover_lasts_while_the_replicas_are_still_assigned_to_its_source(has_moved):
    record = UnitRecord(unit=UNIT, role="copy", has_moved=has_moved)
    assert states.is_in_handover(record, None, None) == has_moved


def test_a_takeover_by_a_neighbour_is_a_handover():
    rival = SimpleNamespace(notice=SimpleNamespace(rank=(PRIMARY.lineage.generation + 1, 0, 0)))
    inputs = SimpleNamespace(primary=rival, settings=None, peers=())
    assert states.is_in_handover(PRIMARY, None, inputs)
