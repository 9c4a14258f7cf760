"""Which replicas a name stands for."""

import pytest

from edge.api.nodes import ReplicaRow
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.remote import targets


def row(slot, node="n1", *, healthy=True):
    """Return a replica as the hub shows it."""
    deployment, _, replica = slot.partition("/")
    return ReplicaRow(
        deployment=deployment,
        workload=replica.partition(".")[0].partition("@")[0],
        replica=replica,
        revision=1,
        node=node,
        site="home",
        state="running",
        healthy=healthy,
        slot=slot,
    )


ROWS = (
    row("web/web.2"),
    row("web/web.1", healthy=False),
    row("shop/till.1"),
    row("shop/db.1"),
    row("shop/reader@n2", "n2"),
    row("lost/lost.1", node=""),
)


@pytest.mark.parametrize(
    ("text", "slots"),
    [
        ("web", ["web/web.1", "web/web.2"]),
        ("web/web", ["web/web.1", "web/web.2"]),
        ("web/web.2", ["web/web.2"]),
        ("web.2", ["web/web.2"]),
        ("till", ["shop/till.1"]),
        ("shop/reader", ["shop/reader@n2"]),
        ("reader@n2", ["shop/reader@n2"]),
    ],
)
def test_a_name_stands_for_replicas(text, slots):
    """By all names that `edgectl ps` shows."""
    assert [each.slot for each in targets.matching_replicas(ROWS, text)] == slots


@pytest.mark.parametrize("text", ["", "lost", "web.9", "Web", "n1"])
def test_a_name_that_nobody_has_is_not_found(text):
    """What has no place runs nowhere."""
    with pytest.raises(CommandExit) as ended:
        targets.matching_replicas(ROWS, text)
    assert ended.value.code is ExitCode.NOT_FOUND


def test_one_that_works_is_taken_where_several_do_the_same():
    """Unless one is named."""
    assert targets.pick_replica(ROWS, "web").slot == "web/web.2"
    assert targets.pick_replica(ROWS, "web.1").slot == "web/web.1"


def test_nobody_guesses_between_different_workloads():
    """A command in the wrong one may do harm."""
    with pytest.raises(CommandExit, match="shop/till") as ended:
        targets.pick_replica(ROWS, "shop")
    assert ended.value.code is ExitCode.USAGE
