"""What the reporter adds to a replica's status."""

from edge import conditions
from edge.model import ReplicaStatus
from node.reporter import add_advice


def test_the_command_of_an_error_becomes_advice_unless_there_is_some():
    status = ReplicaStatus(
        slot="a/b.1",
        deployment="a",
        workload="b",
        version=1,
        state="waiting",
        reason="access denied; run `edgectl registry login`",
    )
    assert conditions.suggested_command(add_advice(status)) == "edgectl registry login"
    advised = conditions.add(status, conditions.advise("edgectl volumes"))
    assert add_advice(advised) == advised
