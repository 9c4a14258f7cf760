"""What is wrong with devices: each condition says so, and nothing before its time."""

from collections.abc import Callable, Iterator
from typing import Any

from edge.model import MIB, Neighbour
from hub.alerts import device_rules as conditions
from hub.alerts.inputs import AlertInput
from hub.alerts.models import AlertFinding
from hub.fleet.devices import Presence
from hub.intake import decision
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import HUB, NOW, Device, empty_ledger, enrolled, signed
from tests.support.fleets import heard

N1, N2 = Device("n1"), Device("n2")
Condition = Callable[[AlertInput], Iterator[AlertFinding]]


def hub(*documents: bytes, **changes: Any) -> HubState:
    """A hub that heard n1 and n2, and decided; ``changes`` are n1's report."""
    made = HubState(hub=HUB.public, ledger=empty_ledger())
    for each in (*enrolled(N1, N2), *documents):
        verdict = builders.trust.judge(each, made.ledger, NOW)
        assert isinstance(verdict, builders.trust.Accepted)
        made.add_document(verdict)
    made.reports = {N1.id: heard(N1, **changes), N2.id: heard(N2)}
    decided = decision.decide(made, NOW)
    documents_signed = [decision.sign_document(each, HUB) for each in decided.documents]
    decision.apply(made, decided, documents_signed)
    return made


def found(condition: Condition, made: HubState, **changes: Any) -> list[AlertFinding]:
    """What a condition finds."""
    return list(condition(AlertInput(view=made.view(NOW), now=NOW, **changes)))


def leave(made: HubState, device: Device) -> None:
    """Let a device's last will arrive."""
    made.presence[device.id] = Presence(is_online=False, at=NOW)


def test_a_device_that_is_gone_with_its_work_is_found() -> None:
    """Sooner where neighbours call it dead."""
    made = hub(signed(builders.deployment()))
    assert not found(conditions.check_devices_down, made)
    leave(made, N1)
    (silent,) = found(conditions.check_devices_down, made)
    assert silent.text == "n1 is unreachable, and no other device runs web/web.1"
    lost = Neighbour(device=N1.id, name="n1", state="dead")
    made.reports[N2.id] = heard(N2, neighbours=(lost,))
    (dead,) = found(conditions.check_devices_down, made)
    assert dead.text == "n1 is dead, and no other device runs web/web.1"
    assert dead.delay < silent.delay


def test_a_device_whose_work_moved_is_no_trouble() -> None:
    """Neither is one that ran nothing."""
    made = hub(signed(builders.deployment()))
    leave(made, N2)
    assert not found(conditions.check_devices_down, made)
    leave(made, N1)
    made.presence[N2.id] = Presence(is_online=True, at=NOW)
    made.reports[N2.id] = heard(N2, replicas=(builders.status("web/web.1"),))
    assert not found(conditions.check_devices_down, made)


def test_work_without_a_place_is_found_with_the_reason() -> None:
    """As `edgectl ps` says it."""
    needy = builders.workload(require={"role": "gate"})
    made = hub(signed(builders.deployment(workloads=(needy,))))
    (one,) = found(conditions.check_unschedulable, made)
    assert one.subject == "web/web.1"
    assert "cannot place web/web.1" in one.text


def test_a_disk_is_low_before_it_is_full() -> None:
    """And well again only with room to spare."""

    def low(free: int) -> list[bool]:
        facts = builders.facts(disk=free * MIB, disk_total=8000 * MIB)
        return [e.only_sustains for e in found(conditions.check_disk_space, hub(facts=facts))]

    assert (low(799), low(801), low(1201)) == ([False], [True], [])


def test_a_large_disk_may_be_used() -> None:
    """A tenth of a terabyte is no trouble."""
    facts = builders.facts(disk=2048 * MIB, disk_total=1024 * 1024 * MIB)
    assert not found(conditions.check_disk_space, hub(facts=facts))


def test_devices_and_replicas_that_come_and_go_are_found() -> None:
    """Not when it happens now and then."""
    made = hub(replicas=(builders.status("web/web.1", restarts=9),))
    often = {"reconnects": {"n1": 6}, "restarts": {"web/web.1 on n1": 5}}
    texts = [each.text for each in found(conditions.check_flapping, made, **often)]
    assert texts == [
        "n1 reconnected to the hub 6 times in an hour",
        "web/web.1 on n1 restarted 5 times in an hour",
    ]
    (rare,) = found(conditions.check_flapping, made, reconnects={"n1": 1})
    assert rare.only_sustains


def test_a_wrong_clock_is_found() -> None:
    """A second is what NTP leaves."""
    clocks = {"n1": -90.0, "n2": 1.0}
    (one,) = found(conditions.check_clock_skew, hub(), clock_skews=clocks)
    assert one.text == "the clock of n1 is 90 s behind"
    assert "timedatectl" in one.advice
    (far,) = found(conditions.check_clock_skew, hub(), clock_skews={"n1": -builders.NOW})
    assert far.text == "the clock of n1 is 20833 days behind"
