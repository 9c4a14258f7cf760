"""Faults of a device's link, which its neighbours report as well."""

from edge.model import DeviceProblem
from tests.support.fleets import received_report
from tests.support.health import N1, N2, api_rows, detected, disconnect, doctor_findings, hub


def black_hole(size: int, name: str = "n1") -> tuple[DeviceProblem]:
    return (DeviceProblem(f"mtu-black-hole:{name}", f"limit {size}", "set the MTU"),)


def listed(state) -> list[str]:
    return [each.text for each in doctor_findings(api_rows(state)) if "limit " in each.text]


def test_a_neighbours_report_raises_the_alert_for_the_affected_device() -> None:
    state = hub()
    disconnect(state, N1)
    state.reports[N2.id] = received_report(N2, problems=black_hole(1200))
    (alert,) = detected(state, "device-degraded")
    assert alert.subject == "n1"
    assert not alert.only_sustains
    assert listed(state) == ["n1: limit 1200"]


def test_a_fault_is_listed_once_whoever_reports_it() -> None:
    state = hub(problems=black_hole(1200))
    assert listed(state) == ["n1: limit 1200"]
    state.reports[N2.id] = received_report(N2, problems=black_hole(1200))
    assert listed(state) == ["n1: limit 1200"]


def test_a_current_report_replaces_the_last_one_of_the_device() -> None:
    state = hub(problems=black_hole(1400))
    disconnect(state, N1)
    state.reports[N2.id] = received_report(N2, problems=black_hole(1200))
    assert listed(state) == ["n1: limit 1200"]


def test_the_last_report_of_a_lost_neighbour_does_not_keep_the_finding() -> None:
    state = hub()
    state.reports[N2.id] = received_report(N2, problems=black_hole(1200))
    disconnect(state, N2)
    assert not listed(state)


def test_a_report_about_a_removed_device_is_ignored() -> None:
    assert not listed(hub(problems=black_hole(1200, "n9")))
