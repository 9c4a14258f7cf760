"""The warnings about Wi-Fi, and about mesh traffic on the uplink."""

import pytest

from netmesh.addresses import Interface, InterfaceAddress, NetworkState
from netmesh.view import MeshView, Peer
from node.device.problems import DeviceProblems
from node.network import link_checks
from node.settings import UPLINK_PROFILES

WIRED = 2
WIFI = 3


@pytest.mark.parametrize(
    ("wired", "wifi", "has_cable", "expected"),
    [
        ("10.0.0.2", "10.0.0.3", True, False),
        ("10.0.0.2", "10.0.0.3", False, True),
        ("10.9.0.2", "10.0.0.3", True, True),
        ("10.0.0.2", "10.9.0.3", False, False),
    ],
)
def test_wifi_counts_only_if_no_cable_leads_to_the_neighbours(wired, wifi, has_cable, expected):
    state = NetworkState(
        interfaces=(
            Interface(index=WIRED, mac=b"wired!", has_carrier=has_cable),
            Interface(index=WIFI, mac=b"wi-fi!"),
        ),
        addresses=(
            InterfaceAddress(address=wired, interface=WIRED, prefix=24),
            InterfaceAddress(address=wifi, interface=WIFI, prefix=24),
            InterfaceAddress(address="2001:db8::3", interface=WIFI, prefix=64),
        ),
    )
    view = MeshView(at=0, peers={"d": Peer(device="d", name="n2", address=("10.0.0.9", 8445))})
    assert link_checks.reaches_peers_by_wifi(state, {WIFI}, view) == expected


@pytest.mark.parametrize(
    ("uplink", "rate", "limitations"),
    [("metered", 1500, [False]), ("metered", 10, []), ("wan", 1500, [True]), ("lan", 1500, [])],
)
def test_relayed_traffic_is_a_problem_until_an_hour_after_it_ends(uplink, rate, limitations):
    profile = UPLINK_PROFILES[uplink]
    budget = link_checks.RelayBudget(profile.mesh_budget, profile.alerts_on_mesh_budget)
    problems = DeviceProblems()
    for now in range(0, 200_000, 100):
        budget.check(problems, rate * now, now)
    budget.check(problems, rate * now, now + 3500)
    assert [each.is_limitation for each in problems.current()] == limitations
    budget.check(problems, rate * now, now + 3700)
    assert not problems.current()


@pytest.mark.parametrize(
    ("uptime", "has_hub", "is_indirect", "is_symptom"),
    [
        (600, True, False, False),
        (600, False, False, True),
        (600, True, True, True),
        (5, False, True, False),
    ],
)
def test_only_a_lost_connection_after_the_start_is_a_symptom(
    uptime, has_hub, is_indirect, is_symptom
):
    view = MeshView(at=0, peers={"d": Peer(device="d", name="n2", is_indirect=is_indirect)})
    assert link_checks.has_lan_symptom(view, uptime, has_hub=has_hub) == is_symptom
