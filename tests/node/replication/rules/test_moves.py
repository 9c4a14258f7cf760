"""The source's steps in a planned move."""

from node.replication.model.inputs import LocalReplicas, UnitInput
from node.replication.model.models import Unit
from node.replication.model.orders import OrderResult
from node.replication.rules.moves import Move, MoveGoal


def test_services_start_again_for_a_job_that_began_as_they_stopped():
    move = Move(goal=MoveGoal(cause="request"), target="n2", is_stopping=True)
    inputs = UnitInput(
        me="n1",
        now=10.0,
        unit=Unit(id="db/postgres.1", slots=("db/migrate.1", "db/postgres.1"), volumes=("data",)),
        record=None,
        settings=None,
        local=LocalReplicas(is_running=True, has_running_job=True),
        reachable=frozenset({"n2"}),
    )
    assert move.step(inputs, ("n2",)) is None
    assert (move.is_stopping, move.problem) == (False, "")
    assert move.step(inputs, ("n2",)) == "precopy"


def test_move_that_would_omit_something_fails_at_once_without_a_stop():
    move = Move(goal=MoveGoal(cause="request"))
    unit = Unit(id="db/postgres.1", slots=("db/postgres.1",), volumes=("data",))
    inputs = UnitInput(
        me="n1", now=10.0, unit=unit, record=None, settings=None, reachable=frozenset({"n2"})
    )
    assert move.step(inputs, ("n2",)) == "precopy"
    move.record(OrderResult(problem="data/program", code="inexact"), 10.0, "n2")
    assert move.step(inputs, ("n2",)) is None
    assert "data/program" in move.problem
    assert not move.is_stopping
