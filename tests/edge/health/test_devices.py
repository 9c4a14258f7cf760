"""Problems of devices and their replicas."""

from edge.model import MIB, DeviceProblem, Neighbour
from hub.fleet.devices import DevicePresence
from tests.support import builders
from tests.support.builders import NOW, signed
from tests.support.fleets import received_report
from tests.support.health import N1, N2, detected, disconnect, hub


def test_finds_an_unreachable_device_whose_replicas_run_nowhere() -> None:
    """The delay is shorter if its neighbours declare it dead."""
    state = hub(signed(builders.deployment()))
    assert not detected(state, "device-gone")
    disconnect(state, N1)
    (offline,) = detected(state, "device-gone")
    assert offline.text == "n1 is unreachable, and no other device runs web/web.1"
    lost = Neighbour(device=N1.id, name="n1", state="dead")
    state.reports[N2.id] = received_report(N2, neighbours=(lost,))
    (dead,) = detected(state, "device-gone")
    assert dead.text == "n1 is dead, and no other device runs web/web.1"
    assert dead.delay < offline.delay


def test_ignores_an_unreachable_device_whose_replicas_moved() -> None:
    state = hub(signed(builders.deployment()))
    disconnect(state, N2)
    assert not detected(state, "device-gone")
    disconnect(state, N1)
    state.presence[N2.id] = DevicePresence(is_online=True, at=NOW)
    state.reports[N2.id] = received_report(N2, replicas=(builders.status("web/web.1"),))
    assert not detected(state, "device-gone")


def test_finds_unschedulable_replicas_with_the_reason() -> None:
    needy = builders.workload(require={"role": "gate"})
    state = hub(signed(builders.deployment(workloads=(needy,))))
    (finding,) = detected(state, "work-unplaced")
    assert finding.subject == "web/web.1"
    assert "cannot place web/web.1" in finding.text


def test_low_disk_space_has_hysteresis() -> None:

    def low(free: int) -> list[bool]:
        facts = builders.facts(disk=free * MIB, disk_total=8000 * MIB)
        return [e.only_sustains for e in detected(hub(facts=facts), "disk-filling")]

    assert (low(799), low(801), low(1201)) == ([False], [True], [])


def test_disk_threshold_is_capped_for_large_disks() -> None:
    facts = builders.facts(disk=2048 * MIB, disk_total=1024 * 1024 * MIB)
    assert not detected(hub(facts=facts), "disk-filling")


def test_finds_frequent_reconnects_and_restarts() -> None:
    state = hub(replicas=(builders.status("web/web.1", restarts=9),))
    often = {"reconnects": {"n1": 6}, "restarts": {"web/web.1 on n1": 5}}
    texts = [each.text for each in detected(state, "flapping", **often)]
    assert texts == [
        "n1 reconnected to the hub 6 times in an hour",
        "web/web.1 on n1 restarted 5 times in an hour",
    ]
    (rare,) = detected(state, "flapping", reconnects={"n1": 1})
    assert rare.only_sustains


def test_finds_clock_skew_above_the_tolerance() -> None:
    clocks = {"n1": -90.0, "n2": 1.0}
    (finding,) = detected(hub(), "clock-wrong", clock_skews=clocks)
    assert finding.text == "the clock of n1 is 90 s behind"
    assert "timedatectl" in finding.advice
    (far,) = detected(hub(), "clock-wrong", clock_skews={"n1": -builders.NOW})
    assert far.text == "the clock of n1 is 20833 days behind"


def test_reported_faults_raise_an_alert_but_limitations_do_not() -> None:
    fault = DeviceProblem(kind="nftables", summary="nft fails", advice="install it")
    limitation = DeviceProblem(kind="store", summary="unknown layout", is_limitation=True)
    (alert,) = detected(hub(problems=(limitation, fault)), "device-degraded")
    assert (alert.subject, alert.advice) == ("n1", fault.advice)
    assert not detected(hub(problems=(limitation,)), "device-degraded")


def test_a_firewall_that_blocks_containers_raises_an_alert() -> None:
    assert detected(hub(facts=builders.facts(firewall="ufw")), "device-degraded")
