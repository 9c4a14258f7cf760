"""The reasons why no neighbour can take over a replica."""

from typing import Any

from edge.documents import Deployment
from edge.model import Port
from edge.names import Slot
from hub.api import takeover_reasons
from hub.fleet import devices
from tests.support import builders
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import received_report

N1, N2 = Device("n1"), Device("n2")
SLOT = Slot("web/web.1")
PORTS = (Port(container=80, host=8080),)


def web(**changes: Any) -> Deployment:
    """Two replicas with one published port."""
    fields = {"replicas": 2, "ports": PORTS, "failover": "available", **changes}
    return builders.deployment(workloads=(builders.workload(**fields),))


def reasons(document: Deployment, *envelopes: bytes, **runs: str) -> dict[str, str]:
    """Return why n1 and n2 cannot take over web.1; ``runs`` gives each device's slot."""
    ledger = ledger_of((*enrolled(N1, N2), signed(document), *envelopes))
    reports = {
        each.id: received_report(
            each, replicas=(builders.status(runs[each.name]),) if each.name in runs else ()
        )
        for each in (N1, N2)
    }
    statuses = devices.device_statuses(ledger, devices.LivenessData(reports=reports), NOW)
    inputs = takeover_reasons.FailoverCheckInput(
        deployments=ledger.deployments, assignments={}, sealed={}
    )
    return dict(takeover_reasons.FailoverCandidates(statuses.values(), inputs).reasons(SLOT))


def test_each_neighbour_has_its_own_reason() -> None:
    cordoned = signed(builders.node(N1, scheduling="cordoned"))
    assert reasons(web(), cordoned, n2="web/web.2") == {
        "n1": "is cordoned",
        "n2": "port 8080/tcp is taken by web/web.2",
    }


def test_no_reasons_if_one_neighbour_can_take_over() -> None:
    assert reasons(web(), n2="web/web.2") == {}


def test_no_reasons_if_a_neighbour_already_has_the_slot() -> None:
    assert reasons(web(), n1="web/web.2", n2="web/web.1") == {}


def test_no_reasons_without_failover() -> None:
    assert reasons(web(failover="none"), n1="web/web.2", n2="web/web.2") == {}
