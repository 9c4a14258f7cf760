"""A device's own problems, from their detection to `doctor` and `status`."""

import pytest
from msgspec import structs

from edge.api.nodes import DeviceProblemRow, NodeRow
from edge.ctl import diagnostics
from edge.ctl.fleet import overview
from node.device.problems import DeviceProblems


def test_only_a_change_causes_a_report():
    problems = DeviceProblems()
    reports = []
    problems.on_change = lambda: reports.append([each.summary for each in problems.current()])
    for summary in ("one", "one", "two"):
        problems.report("nftables", summary, "install it")
    problems.resolve("nftables")
    problems.resolve("nftables")
    assert reports == [["one"], ["two"], []]


@pytest.mark.parametrize(("is_limitation", "level"), [(False, "problem"), (True, "warning")])
def test_doctor_and_status_show_a_problem(is_limitation, level):
    problems = DeviceProblems()
    problems.report("nftables", "nft fails", "install it", is_limitation=is_limitation)
    rows = tuple(DeviceProblemRow(**structs.asdict(each)) for each in problems.current())
    nodes = (NodeRow(name="n1", id="1", site="lab", labels={}, state="ready", problems=rows),)
    fleet = diagnostics.DoctorInput(now=0, operator="op", key_ends_at=1e9, nodes=nodes)
    assert [e.level for e in diagnostics.run_checks(fleet) if "nft fails" in e.text] == [level]
    assert overview.summarise(overview.FleetSnapshot(fleet="f", nodes=nodes)).ok == is_limitation
