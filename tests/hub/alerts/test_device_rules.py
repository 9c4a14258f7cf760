"""Alert rules for devices and their replicas."""

from collections.abc import Callable, Iterator
from typing import Any

from edge.model import MIB, DeviceProblem, Neighbour
from hub.alerts import device_rules
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem
from hub.fleet.devices import DevicePresence
from hub.intake import decision
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import HUB, NOW, Device, empty_ledger, enrolled, signed
from tests.support.fleets import received_report

N1, N2 = Device("n1"), Device("n2")
Rule = Callable[[AlertInput], Iterator[DetectedProblem]]


def hub(*documents: bytes, **changes: Any) -> HubState:
    """Return a hub that has scheduled onto n1 and n2; ``changes`` apply to n1's report."""
    state = HubState(hub=HUB.public, ledger=empty_ledger())
    for each in (*enrolled(N1, N2), *documents):
        verdict = builders.trust.judge(each, state.ledger, NOW)
        assert isinstance(verdict, builders.trust.Accepted)
        state.add_document(verdict)
    state.reports = {N1.id: received_report(N1, **changes), N2.id: received_report(N2)}
    decided = decision.compute_scheduling_decision(state, NOW)
    documents_signed = [decision.sign_document(each, HUB) for each in decided.documents_to_sign]
    decision.apply_scheduling_decision(state, decided, documents_signed)
    return state


def findings(rule: Rule, state: HubState, **changes: Any) -> list[DetectedProblem]:
    """Return the findings of one rule."""
    return list(rule(AlertInput(view=state.view(NOW), now=NOW, **changes)))


def disconnect(state: HubState, device: Device) -> None:
    """Mark a device offline, as its MQTT last will does."""
    state.presence[device.id] = DevicePresence(is_online=False, at=NOW)


def test_finds_an_unreachable_device_whose_replicas_run_nowhere() -> None:
    """The delay is shorter if its neighbours declare it dead."""
    state = hub(signed(builders.deployment()))
    assert not findings(device_rules.check_devices_down, state)
    disconnect(state, N1)
    (offline,) = findings(device_rules.check_devices_down, state)
    assert offline.text == "n1 is unreachable, and no other device runs web/web.1"
    lost = Neighbour(device=N1.id, name="n1", state="dead")
    state.reports[N2.id] = received_report(N2, neighbours=(lost,))
    (dead,) = findings(device_rules.check_devices_down, state)
    assert dead.text == "n1 is dead, and no other device runs web/web.1"
    assert dead.delay < offline.delay


def test_ignores_an_unreachable_device_whose_replicas_moved() -> None:
    state = hub(signed(builders.deployment()))
    disconnect(state, N2)
    assert not findings(device_rules.check_devices_down, state)
    disconnect(state, N1)
    state.presence[N2.id] = DevicePresence(is_online=True, at=NOW)
    state.reports[N2.id] = received_report(N2, replicas=(builders.status("web/web.1"),))
    assert not findings(device_rules.check_devices_down, state)


def test_finds_unschedulable_replicas_with_the_reason() -> None:
    needy = builders.workload(require={"role": "gate"})
    state = hub(signed(builders.deployment(workloads=(needy,))))
    (finding,) = findings(device_rules.check_unschedulable, state)
    assert finding.subject == "web/web.1"
    assert "cannot place web/web.1" in finding.text


def test_low_disk_space_has_hysteresis() -> None:

    def low(free: int) -> list[bool]:
        facts = builders.facts(disk=free * MIB, disk_total=8000 * MIB)
        return [e.only_sustains for e in findings(device_rules.check_disk_space, hub(facts=facts))]

    assert (low(799), low(801), low(1201)) == ([False], [True], [])


def test_disk_threshold_is_capped_for_large_disks() -> None:
    facts = builders.facts(disk=2048 * MIB, disk_total=1024 * 1024 * MIB)
    assert not findings(device_rules.check_disk_space, hub(facts=facts))


def test_finds_frequent_reconnects_and_restarts() -> None:
    state = hub(replicas=(builders.status("web/web.1", restarts=9),))
    often = {"reconnects": {"n1": 6}, "restarts": {"web/web.1 on n1": 5}}
    texts = [each.text for each in findings(device_rules.check_flapping, state, **often)]
    assert texts == [
        "n1 reconnected to the hub 6 times in an hour",
        "web/web.1 on n1 restarted 5 times in an hour",
    ]
    (rare,) = findings(device_rules.check_flapping, state, reconnects={"n1": 1})
    assert rare.only_sustains


def test_finds_clock_skew_above_the_tolerance() -> None:
    clocks = {"n1": -90.0, "n2": 1.0}
    (finding,) = findings(device_rules.check_clock_skew, hub(), clock_skews=clocks)
    assert finding.text == "the clock of n1 is 90 s behind"
    assert "timedatectl" in finding.advice
    (far,) = findings(device_rules.check_clock_skew, hub(), clock_skews={"n1": -builders.NOW})
    assert far.text == "the clock of n1 is 20833 days behind"


def test_reported_faults_raise_an_alert_but_limitations_do_not() -> None:
    fault = DeviceProblem(kind="nftables", summary="nft fails", advice="install it")
    limitation = DeviceProblem(kind="store", summary="unknown layout", is_limitation=True)
    (alert,) = findings(device_rules.check_degraded_devices, hub(problems=(limitation, fault)))
    assert (alert.subject, alert.advice) == ("n1", fault.advice)
    assert not findings(device_rules.check_degraded_devices, hub(problems=(limitation,)))


def test_a_firewall_that_blocks_containers_raises_an_alert() -> None:
    assert findings(device_rules.check_degraded_devices, hub(facts=builders.facts(firewall="ufw")))
