"""Why nobody takes over what a lost device ran: the neighbours' own reasons."""

from typing import Any

from edge.documents import Deployment
from edge.model import Port
from edge.names import Slot
from hub.api import takeover_reasons
from hub.fleet import devices
from tests.support import builders
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import heard

N1, N2 = Device("n1"), Device("n2")
SLOT = Slot("web/web.1")
PORTS = (Port(container=80, host=8080),)


def web(**changes: Any) -> Deployment:
    """Two replicas with one published port."""
    asked = {"replicas": 2, "ports": PORTS, "failover": "available", **changes}
    return builders.deployment(workloads=(builders.workload(**asked),))


def reasons(document: Deployment, *envelopes: bytes, **runs: str) -> dict[str, str]:
    """Why n1 and n2 cannot take web.1; ``runs`` is what each has."""
    ledger = ledger_of((*enrolled(N1, N2), signed(document), *envelopes))
    said = {
        each.id: heard(
            each, replicas=(builders.status(runs[each.name]),) if each.name in runs else ()
        )
        for each in (N1, N2)
    }
    standings = devices.device_statuses(ledger, devices.DeviceSignals(reports=said), NOW)
    known = takeover_reasons.TakeoverInput(
        deployments=ledger.deployments, assignments={}, sealed={}
    )
    return dict(takeover_reasons.TakeoverCandidates(standings.values(), known).reasons(SLOT))


def test_each_neighbour_has_its_own_reason() -> None:
    """A port that is taken, and an operator's word."""
    cordoned = signed(builders.node(N1, scheduling="cordoned"))
    assert reasons(web(), cordoned, n2="web/web.2") == {
        "n1": "is cordoned",
        "n2": "port 8080/tcp is taken by web/web.2",
    }


def test_one_that_can_take_it_is_enough() -> None:
    """It is about to."""
    assert reasons(web(), n2="web/web.2") == {}


def test_what_a_neighbour_has_is_not_homeless() -> None:
    """The dead device's last report still lists it."""
    assert reasons(web(), n1="web/web.2", n2="web/web.1") == {}


def test_what_never_moves_has_no_home_to_look_for() -> None:
    """It is down until its device is back."""
    assert reasons(web(failover="none"), n1="web/web.2", n2="web/web.2") == {}
