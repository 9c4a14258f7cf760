"""Each check of the unattended soak fails on the fault that it is there for."""

import pytest
import tomli

from tests.soak.observations import Attempt
from tests.soak.unattended import checks, events
from tests.soak.unattended.checks import Fault, Loss, Notification
from tests.support.shop_example import EXAMPLE


def sale(at: float, error: str = "") -> Attempt:
    return Attempt(at, at + 0.1, f"s{at}", error)


def status(owner: str, state: str = "waiting") -> dict:
    slots = [{"slot": "db", "holder": owner}]
    return {"site_view": {"slots": slots}, "replicas": [{"slot": "db", "state": state}]}


@pytest.mark.parametrize(
    ("sales", "limit", "passes"),
    [
        ([sale(20), sale(30, "refused"), sale(40)], 27, True),
        ([sale(20, "refused"), sale(40)], 27, False),
        ([sale(1), sale(10)], 27, False),
        ([], 27, False),
        ([sale(20), sale(21, "refused"), sale(22)], 0, False),
    ],
)
def test_an_outage_must_end_within_its_limit(sales, limit, passes):
    assert any(checks.check_service(sales, 0, 50, limit)) != passes


@pytest.mark.parametrize(
    ("sold_at", "stated", "in_forks", "passes"),
    [
        (95, 10, (), True),
        (85, 10, (), False),
        (95, None, (), False),
        (130, 10, (), False),
        (130, 10, ("s130",), True),
    ],
)
def test_only_a_stated_loss_is_accepted(sold_at, stated, in_forks, passes):
    assert any(checks.check_loss(Loss([sale(sold_at)], 100, stated, in_forks))) != passes


@pytest.mark.parametrize(
    ("sold_at", "passes"), [((125, 130), True), ((105, 130), False), ((130, 150), False)]
)
def test_a_sick_primary_may_lose_only_its_last_sales_before_the_takeover(sold_at, passes):
    loss = Loss(list(map(sale, sold_at)), 100, stated=10, taken_over_at=140)
    assert any(checks.check_loss(loss)) != passes


@pytest.mark.parametrize(
    ("second", "passes"),
    [(status("n1"), True), (status("n3"), False), (status("n1", "running"), False), ({}, False)],
)
def test_devices_must_agree_on_the_owner(second, passes):
    assert any(checks.check_owners({"n1": status("n1", "running"), "n2": second})) != passes


@pytest.mark.parametrize(
    ("at", "kind", "hosts", "passes"),
    [
        (150, "device-gone", ["n1"], True),
        (300, "device-gone", ["n1"], False),
        (150, "workload-down", ["n1"], True),
        (150, "workload-down", ["n1", "n2"], False),
        (150, "data-left-behind", ["n1"], False),
    ],
)
def test_a_critical_notification_must_need_a_person(at, kind, hosts, passes):
    notification = Notification(at, kind, is_critical=True, subject="x")
    faults = [Fault(frozenset({"n1"}), 100, 200)]
    assert any(checks.check_notification(notification, faults, hosts, has_fork=False)) != passes


def test_a_tail_warns_once_and_a_fork_is_critical():
    warning = Notification(0, checks.DATA_ALERT, is_critical=False, subject="x")
    assert not any(checks.check_data_alerts([warning], (), {"x": 1}))
    assert any(checks.check_data_alerts([], (), {"x": 1}))
    assert any(checks.check_data_alerts([warning, warning], (), {"x": 1}))
    assert any(checks.check_data_alerts([warning], {"x"}, {}))


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("devices", "left_out"), [(2, "blocked-tunnels"), (3, "even-split")])
def test_25_events_have_every_kind_and_enough_failovers_and_sicknesses(seed, devices, left_out):
    sequence = events.random_sequence(25, seed, devices)
    assert len(sequence) == 25
    actions = {events.parse(each)[0] for each in sequence}
    assert actions == set(events.ACTIONS.values()) - {events.ACTIONS[left_out]}
    sicknesses = list(filter(events.is_sickness, sequence))
    assert len(sicknesses) == 9
    failovers = [each for each in sequence if each in events.FAILOVERS]
    assert len(failovers) + sum(each.endswith(":db") for each in sicknesses) > 25 / 2


def test_the_two_device_shop_differs_only_in_its_failover():
    expected = tomli.loads((EXAMPLE / "replicated.toml").read_text())
    for workload in expected["workload"].values():
        workload.pop("failover", None)
        workload.pop("lease", None)
    expected["workload"]["db"]["failover"] = "available"
    assert tomli.loads((EXAMPLE / "two-devices.toml").read_text()) == expected
