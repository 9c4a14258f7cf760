"""What became of calls that were tried."""

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.ctl.net import ping
from edge.ctl.net.ping import PingResult

WELL = PingResult(
    replica="daily.1", node="n1", to_node="n2", address="240.0.2.7", port=80, seconds=0.0012
)
ILL = PingResult(
    replica="daily.1", node="n1", to_node="n3", address="240.0.3.7", port=80, problem="no answer"
)


def test_people_see_which_replica_does_not_answer():
    """And where to look next: at its program, or at the tunnel."""
    shown = [" ".join(line.split()) for line in ping.format_results([WELL, ILL]).splitlines()]
    assert shown[1:] == [
        "daily.1 on n1 n2 240.0.2.7:80 1.2 ms",
        "daily.1 on n1 n3 240.0.3.7:80 no answer",
    ]
    assert ping.to_finding([WELL], "shop/db").level == "ok"
    found = ping.to_finding([WELL, ILL], "shop/db")
    assert (found.level, found.advice) == ("problem", "edgectl net links n1")
    refused = replace(ILL, problem=ping.REFUSED)
    assert ping.to_finding([refused], "shop/db").advice == "edgectl logs shop/db"


def test_what_could_not_be_tried_is_no_fault():
    """A service with UDP ports alone works as well as others."""
    untried = PingResult(replica="daily.1", node="n1", problem=ping.NO_TARGETS)
    assert ping.to_finding([untried], "shop/db").level == "warning"
    assert ping.to_finding([untried, ILL], "shop/db").level == "problem"


def test_each_device_is_tried_once():
    """Whatever else runs there."""
    rows = [
        ReplicaRow(
            deployment="shop",
            workload=workload,
            replica=f"{workload}.{number}",
            slot=f"shop/{workload}.{number}",
            revision=1,
            node=node,
            site="home",
            state="running",
            healthy=True,
        )
        for number, (workload, node) in enumerate(
            [("web", "n1"), ("web", "n1"), ("web", "n2"), ("db", "n3"), ("web", "")]
        )
    ]
    assert [each.node for each in ping.pick_callers(rows, "shop/web")] == ["n1", "n2"]
