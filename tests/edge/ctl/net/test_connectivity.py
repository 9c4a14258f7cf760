"""What is in the way of a call, one thing after the other."""

import pytest

from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.net import connectivity
from edge.ctl.output.exits import CommandExit, ExitCode
from tests.support.services import SQL, fleet

ENDS = ("reports/daily", "shop/db")
BOTH = fleet(
    shop={
        "db": {"serves": SQL, "accepts": ENDS[:1]},
        "hub": {"serves": SQL, "reach": "fleet"},
        "web": {},
    },
    reports={"daily": {"calls": ENDS[1:]}, "web": {}},
)


def replica(name, node="n1", **changes):
    """Return a healthy replica of a workload."""
    deployment, _, workload = name.partition("/")
    parts = {"site": "home", "state": "running", "healthy": True, "revision": 1}
    return ReplicaRow(
        deployment=deployment,
        workload=workload,
        replica=f"{workload}.1",
        slot=f"{name}.1",
        node=node,
        **{**parts, **changes},
    )


DAILY, DB = replica(ENDS[0]), replica(ENDS[1])


def examined(*replicas, ends=ENDS, **said_by_device):
    """Return level and subject of each finding, and all that is said."""
    parts = {"id": "d-1", "site": "home", "labels": {}, "state": "ready"}
    nodes = [NodeRow(name="n1", **parts, **said_by_device)]
    found = connectivity.check_connectivity(BOTH, replicas, nodes, ends)
    said = "\n".join(f"{each.text}\n{each.advice}" for each in found)
    return [(each.level, each.subject) for each in found], said


def test_an_open_way_is_told_with_the_lines_that_open_it():
    """And with a look at what only the container itself can tell."""
    levels, said = examined(DAILY, DB)
    assert [level for level, _ in levels] == ["ok"] * 4
    assert 'calls = ["shop/db"] in [workload.daily] of reports' in said
    assert 'accepts = ["reports/daily"] in [workload.db] of shop' in said
    assert "db and db.shop.internal: 241.126.82.38, port 5432" in said
    assert "edgectl exec reports/daily -- cat /etc/hosts" in said


def test_a_missing_line_is_named_with_its_manifest():
    """Everything else is told as well: there may be two faults."""
    levels, said = examined(DB, ends=("reports/web", "shop/db"))
    assert levels[0] == ("problem", "rule")
    assert 'add calls = ["shop/db"] to [workload.web] of reports' in said
    assert levels[1:] == [("ok", "service"), ("problem", "caller")]


def test_inside_a_deployment_no_line_is_needed():
    """Only what is served counts there."""
    _, said = examined(ends=("shop/web", "shop/db"))
    assert "all of shop may call what [workload.db] of shop serves" in said


def test_without_a_healthy_replica_nobody_answers():
    """The device's own word says why."""
    ill = replica(ENDS[1], healthy=False, reason="exit 3")
    levels, said = examined(DAILY, ill)
    assert ("problem", "service") in levels
    assert "no healthy replica: exit 3\nedgectl why shop/db" in said


def test_a_name_reaches_every_device_of_its_site_and_no_other():
    """A part of the callers may work, and the others not."""
    near, far = replica(ENDS[0], node="n2"), replica(ENDS[0], node="n3", site="away")
    assert {level for level, _ in examined(near, DB)[0]} == {"ok"}
    assert ("warning", "reach") in examined(near, far, DB)[0]
    levels, said = examined(far, DB)
    assert ("problem", "reach") in levels
    assert 'open it to other sites (`reach = "fleet"`)' in said


def test_a_service_that_is_open_to_the_fleet_is_reached_from_other_sites():
    """Nothing is in the way then."""
    far = replica("shop/web", node="n3", site="away")
    levels, _ = examined(far, replica("shop/hub"), ends=("shop/web", "shop/hub"))
    assert {level for level, _ in levels} == {"ok"}


def test_an_older_device_keeps_a_site_from_calling_each_other():
    """Whoever upgrades one after the other wonders why."""
    levels, said = examined(replica(ENDS[0], node="n2"), DB, schema=5)
    assert ("problem", "reach") in levels
    assert "upgrade edge-node on every device of site home" in said
    assert {level for level, _ in examined(DAILY, DB, schema=5)[0]} == {"ok"}


def test_a_firewall_on_the_way_is_named():
    """Only where one of the two runs; firewalld lets calls by name pass."""
    levels, said = examined(DAILY, DB, firewall="ufw")
    assert levels[-1] == ("problem", "firewall")
    assert "on it: ufw route allow" in said
    assert ("warning", "firewall") in examined(DAILY, firewall="firewalld")[0]
    assert "ufw" not in examined(replica(ENDS[0], node="n2"), firewall="ufw")[1]


def test_a_service_may_be_called_what_the_caller_calls_it():
    """That name is what stands in the program's configuration."""
    assert connectivity.resolve_endpoints(BOTH, "daily", "db") == ENDS


@pytest.mark.parametrize(
    ("caller", "code", "said"),
    [
        ("reports/dayly", ExitCode.NOT_FOUND, "did you mean reports/daily?"),
        ("dayly", ExitCode.NOT_FOUND, "did you mean daily?"),
        ("web", ExitCode.USAGE, "'web' matches reports/web, shop/web"),
    ],
)
def test_a_name_that_is_not_clear_is_answered_with_what_to_type(caller, code, said):
    """Nothing is guessed: the answer would be about another workload."""
    with pytest.raises(CommandExit, match="cannot") as ended:
        connectivity.resolve_endpoints(BOTH, caller, "db")
    assert ended.value.code == code
    assert said in str(ended.value)
