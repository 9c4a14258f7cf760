import pytest

from edge.model import DeviceProblem
from tests.support import builders
from tests.support.builders import signed
from tests.support.health import (
    N1,
    detected,
    disconnect,
    hub,
)


@pytest.mark.parametrize("site", ["home", "other"])
def test_problems_under_maintenance_only_sustain_alerts(site: str) -> None:
    """Open alerts stay open, or they would start again after the maintenance."""
    documents = signed(builders.deployment()), signed(builders.maintenance(site=site))
    state = hub(*documents, replicas=(builders.status("web/web.1"),))
    assert detected(state) == []
    disconnect(state, N1)
    (problem,) = detected(state, "device-gone")
    assert problem.only_sustains == (site == "home")


def test_faults_of_one_device_share_an_alert() -> None:
    faults = DeviceProblem("nftables", "first"), DeviceProblem("dns", "second")
    (problem,) = detected(hub(problems=faults))
    assert all(each.summary in problem.text for each in faults)
