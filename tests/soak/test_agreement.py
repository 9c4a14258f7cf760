"""The check of the hub's reports fails on each kind of contradiction, and on nothing else."""

import pytest

from tests.soak import agreement
from tests.soak.agreement import HubReport, Service
from tests.soak.observations import Attempt

REPORT_AT = 100


def service(failing: range, workloads=("web",), device="", moved_at=200) -> Service:
    """A request each second. Until ``moved_at`` n1 answers, and then n2."""
    attempts = [
        Attempt(at, at + 0.1, error="refused")
        if at in failing
        else Attempt(at, at + 0.1, reply="n1" if at < moved_at else "n2")
        for at in range(120)
    ]
    return Service(
        name="shop", deployment="shop", workloads=workloads, device=device, attempts=attempts
    )


def replica(state: str, node: str = "n1", workload: str = "web") -> dict:
    row = {"deployment": "shop", "workload": workload, "node": node}
    return row | {"state": state, "healthy": state == "running"}


def count(client: Service, *replicas: dict, is_ok=False, state="degraded") -> int:
    report = HubReport(
        started_at=REPORT_AT,
        ended_at=REPORT_AT + 1,
        replicas=replicas,
        is_ok=is_ok,
        deployments={"shop": state},
    )
    return len(list(agreement.check_report(report, client)))


@pytest.mark.parametrize(
    ("failing", "state", "is_ok", "expected"),
    [
        (range(35, 120), "running", False, 1),
        (range(35, 120), "running", True, 2),
        (range(35, 120), "unknown", True, 1),
        (range(35, 120), "unknown", False, 0),
        (range(45, 120), "running", True, 0),
        (range(35, 103), "running", True, 0),
    ],
)
def test_an_outage_of_a_minute_must_be_reported(failing, state, is_ok, expected):
    assert count(service(failing), replica(state), is_ok=is_ok) == expected


@pytest.mark.parametrize(
    ("failing", "state", "overview", "expected"),
    [
        (range(0), "failed", "degraded", 1),
        (range(0), "unknown", "down", 1),
        (range(0), "unknown", "unknown", 0),
        (range(80, 81), "failed", "down", 0),
        (range(103, 120), "failed", "down", 0),
    ],
)
def test_a_replica_that_serves_must_not_be_called_down(failing, state, overview, expected):
    assert count(service(failing), replica(state), state=overview) == expected


def test_one_workload_of_a_chain_explains_its_outage():
    chain = service(range(120), workloads=("web", "db"))
    assert not count(chain, replica("running"), replica("failed", workload="db"))
    assert count(chain, replica("running"), replica("running", workload="db"))


def test_replicas_on_other_devices_do_not_count_for_a_device_port():
    replicas = (replica("unknown"), replica("running", "n2"))
    assert not count(service(range(120), device="n1"), *replicas)
    assert count(service(range(120), device="n2"), *replicas)


def test_a_replaced_replica_must_not_stay_healthy():
    replicas = (replica("running"), replica("running", "n2"))
    assert count(service(range(0), moved_at=30), *replicas)
    assert not count(service(range(0), moved_at=50), *replicas)
