from collections.abc import Mapping

import pytest

from edge.documents import Report
from edge.model import Neighbour
from edge.names import NodeName
from hub.fleet import devices, neighbours
from hub.fleet.devices import DevicePresence, LivenessData
from hub.fleet.neighbours import HEARTBEAT_MAX_AGE, Connectivity, ForwardedHeartbeat
from tests.support import builders
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import received_report
from tests.support.intake import heartbeats_of

N1, N2, N3, N4 = DEVICES = tuple(Device(f"n{number}") for number in (1, 2, 3, 4))
BY_NAME = {each.name: each for each in DEVICES}
FRESH = ForwardedHeartbeat(sequence=2, text="", at=NOW - 5)
Observations = Mapping[str, Mapping[str, str]]


def connectivity(
    observations: Observations,
    *envelopes: bytes,
    silent: tuple[str, ...] = (),
    beats: Mapping[str, ForwardedHeartbeat] | None = None,
    reported_at: Mapping[str, float] | None = None,
) -> Mapping[NodeName, Connectivity]:
    """Classify the devices; ``observations`` maps observer → neighbour → state (default alive)."""
    reported = reported_at or {}
    ledger = ledger_of((*enrolled(*DEVICES), *envelopes))
    signals = LivenessData(
        reports={
            each.id: received_report(
                each,
                at=reported.get(each.name, NOW),
                neighbours=_neighbours(each, observations.get(each.name, {})),
            )
            for each in DEVICES
        },
        presence={BY_NAME[name].id: DevicePresence(is_online=False, at=NOW) for name in silent},
    )
    standings = devices.device_statuses(ledger, signals, NOW)
    return neighbours.connectivity_by_device(standings, beats or {}, NOW)


def _neighbours(by: Device, observations: Mapping[str, str]) -> tuple[Neighbour, ...]:
    return tuple(
        Neighbour(
            device=each.id,
            name=each.name,
            state=observations.get(each.name, "alive"),
            reason="silent on every path" if observations.get(each.name) == "dead" else "",
        )
        for each in DEVICES
        if each is not by
    )


def states(result: Mapping[NodeName, Connectivity]) -> list[str]:
    """Return the connectivity states, sorted by device name."""
    return [entry.state for _, entry in sorted(result.items())]


def test_all_devices_of_a_healthy_site_are_connected() -> None:
    result = connectivity({})
    assert set(result.values()) == {Connectivity(state="heard")}


def test_offline_device_reported_dead_is_dead() -> None:
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    result = connectivity(everyone, silent=("n1",))
    assert states(result) == ["dead", "heard", "heard", "heard"]
    assert result[NodeName("n1")].reason == "dead according to n2, n3 and n4 (silent on every path)"


def test_one_neighbour_reporting_it_alive_overrides_dead() -> None:
    result = connectivity({"n2": {"n1": "dead"}, "n3": {"n1": "dead"}}, silent=("n1",))
    assert result[NodeName("n1")].state == "cut from hub"
    assert (
        result[NodeName("n1")].reason
        == "device is alive according to n4, but it cannot reach the hub"
    )


def test_offline_device_with_a_fresh_heartbeat_is_relayed() -> None:
    result = connectivity({}, silent=("n1",), beats={N1.id: FRESH})
    assert result[NodeName("n1")].state == "relayed"
    assert result[NodeName("n1")].reason == "n2, n3 and n4 forwarded its heartbeat"


def test_old_heartbeat_does_not_count_as_relayed() -> None:
    old = ForwardedHeartbeat(sequence=2, text="", at=NOW - 60)
    assert (
        connectivity({}, silent=("n1",), beats={N1.id: old})[NodeName("n1")].state == "cut from hub"
    )


def test_device_reported_as_leaving_is_leaving() -> None:
    everyone = {name: {"n1": "leaving"} for name in ("n2", "n3", "n4")}
    assert states(connectivity(everyone)) == ["leaving", "heard", "heard", "heard"]
    assert connectivity(everyone, silent=("n1",))[NodeName("n1")].state == "leaving"


def test_device_without_observations_is_offline() -> None:
    silent = tuple(BY_NAME)
    assert set(connectivity({}, silent=silent).values()) == {Connectivity(state="offline")}
    unknown = {name: {"n1": "unknown"} for name in ("n2", "n3", "n4")}
    assert connectivity(unknown, silent=("n1",))[NodeName("n1")].state == "offline"


@pytest.mark.parametrize("state", ["dead", "suspect"])
def test_connected_device_that_neighbours_cannot_reach_is_partitioned(state: str) -> None:
    apart = {name: {"n1": state} for name in ("n2", "n3", "n4")}
    result = connectivity({**apart, "n1": dict.fromkeys(("n2", "n3", "n4"), state)})
    assert states(result) == ["partitioned", "heard", "heard", "heard"]
    assert result[NodeName("n1")].reason.startswith(
        "n2, n3 and n4 cannot reach this device, but the hub can"
    )


EARLIER = {"n1": NOW - 3}


def test_device_is_dead_before_the_broker_notices() -> None:
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    result = connectivity(everyone, reported_at=EARLIER)
    assert states(result) == ["dead", "heard", "heard", "heard"]
    assert result[NodeName("n1")].reason.startswith("dead according to n2, n3 and n4")


def test_device_that_also_lost_its_neighbours_is_partitioned() -> None:
    apart = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    mutual = {**apart, "n1": dict.fromkeys(("n2", "n3", "n4"), "dead")}
    result = connectivity(mutual, reported_at=EARLIER)
    assert states(result) == ["partitioned", "heard", "heard", "heard"]


def test_device_that_reported_after_being_declared_dead_is_not_dead() -> None:
    """After a reboot, its neighbours need a moment to notice."""
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    earlier = dict.fromkeys(("n2", "n3", "n4"), NOW - 3)
    result = connectivity(everyone, reported_at=earlier)
    assert states(result) == ["partitioned", "heard", "heard", "heard"]


def test_single_false_report_does_not_mark_devices_dead() -> None:
    lies = {"n2": dict.fromkeys(("n1", "n3", "n4"), "dead")}
    earlier = dict.fromkeys(("n1", "n3", "n4"), NOW - 3)
    assert "dead" not in states(connectivity(lies, reported_at=earlier))


def test_ignores_observations_by_a_dead_device() -> None:
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    result = connectivity({**everyone, "n1": {"n2": "suspect"}}, reported_at=EARLIER)
    assert states(result) == ["dead", "heard", "heard", "heard"]


def test_device_that_reaches_no_neighbour_is_partitioned() -> None:
    """The link works in one direction only."""
    result = connectivity({"n1": dict.fromkeys(("n2", "n3", "n4"), "dead")})
    assert states(result) == ["partitioned", "heard", "heard", "heard"]
    assert (
        result[NodeName("n1")].reason == "this device cannot reach n2, n3 and n4, but the hub can"
    )


def test_both_halves_of_an_even_split_are_partitioned() -> None:
    left = {name: {"n3": "dead", "n4": "dead"} for name in ("n1", "n2")}
    assert states(connectivity(left)) == ["partitioned"] * 4


def test_single_broken_link_is_not_a_partition() -> None:
    result = connectivity({"n1": {"n2": "suspect"}, "n2": {"n1": "suspect"}})
    assert set(result.values()) == {Connectivity(state="heard")}


def test_ignores_observers_that_are_revoked_offline_or_at_another_site() -> None:
    liars = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    away = signed(builders.node(N2, site="away"))
    gone = signed(builders.revocation(devices=(N3.id,)))
    result = connectivity(liars, away, gone, silent=("n4",))
    assert result[NodeName("n1")].state == "heard"
    assert "n3" not in result


N1, N2 = Device("n1"), Device("n2")
LEDGER = ledger_of(enrolled(N1, N2))


def forwarding_report(beat: str, of: Device = N2) -> Report:
    """Return a report from n1 that forwards another device's heartbeat."""
    neighbour = Neighbour(device=of.id, name=of.name, state="alive", beat=beat)
    return builders.report(N1, neighbours=(neighbour,))


def beats_after(
    *steps: tuple[str, float], ledger: object = LEDGER
) -> dict[str, ForwardedHeartbeat]:
    """Return the heartbeats that the hub knows after these (heartbeat, time) reports."""
    known: dict[str, ForwardedHeartbeat] = {}
    for beat, at in steps:
        known |= neighbours.newer_heartbeats(known, ledger, forwarding_report(beat), at)
    return known


def test_first_heartbeat_is_not_fresh() -> None:
    """It may be a year old."""
    (first,) = heartbeats_of(N2, 1)
    known = beats_after((first, NOW))
    assert not neighbours.is_heartbeat_fresh(known[N2.id], NOW)


def test_higher_sequence_number_is_fresh_for_a_limited_time() -> None:
    first, second = heartbeats_of(N2, 2)
    known = beats_after((first, NOW), (second, NOW + 15))[N2.id]
    assert neighbours.is_heartbeat_fresh(known, NOW + 15 + HEARTBEAT_MAX_AGE)
    assert not neighbours.is_heartbeat_fresh(known, NOW + 16 + HEARTBEAT_MAX_AGE)


def test_ignores_a_replayed_heartbeat() -> None:
    first, second = heartbeats_of(N2, 2)
    before = beats_after((first, NOW), (second, NOW + 15))
    for again in (first, second):
        assert neighbours.newer_heartbeats(before, LEDGER, forwarding_report(again), NOW + 90) == {}


def test_heartbeat_in_a_retained_report_is_not_fresh() -> None:
    first, second = heartbeats_of(N2, 2)
    assert beats_after((first, NOW), (second, 0.0))[N2.id].at == 0.0


def test_ignores_forged_and_malformed_heartbeats() -> None:
    (forged,) = heartbeats_of(N2, 1, by=N1)
    (others,) = heartbeats_of(N1, 1)
    assert beats_after((forged, NOW), (others, NOW), ("x", NOW), ("é", NOW)) == {}
    (strange,) = heartbeats_of(Device("n9"), 1)
    report = forwarding_report(strange, Device("n9"))
    assert neighbours.newer_heartbeats({}, LEDGER, report, NOW) == {}


def test_ignores_heartbeats_of_a_revoked_device() -> None:
    gone = signed(builders.revocation(devices=(N2.id,)))
    ledger = ledger_of((*enrolled(N1, N2), gone))
    assert beats_after((heartbeats_of(N2, 1)[0], NOW), ledger=ledger) == {}


def test_missing_heartbeat_is_not_fresh() -> None:
    assert not neighbours.is_heartbeat_fresh(None, NOW)


@pytest.mark.parametrize(("silence", "state"), [(5, "heard"), (90, "offline")])
def test_silent_device_that_no_neighbour_has_seen_since_a_power_cut(silence, state) -> None:
    everyone = {name: {"n1": "unknown"} for name in ("n2", "n3", "n4")}
    result = connectivity(everyone, reported_at={"n1": NOW - silence})
    assert states(result) == [state, "heard", "heard", "heard"]


@pytest.mark.parametrize("silent", [(), ("n3", "n4")], ids=["last of four", "pair"])
@pytest.mark.parametrize(("seen_as", "state"), [("unknown", "offline"), ("dead", "dead")])
def test_one_neighbour_shows_a_failure_before_a_long_keepalive_ends(silent, seen_as, state) -> None:
    off = ("n2", "n3", "n4")
    times = {"n1": NOW - 40, **dict.fromkeys(off, NOW - 900)}
    result = connectivity({"n1": dict.fromkeys(off, seen_as)}, silent=silent, reported_at=times)
    assert states(result) == ["heard", state, state, state]


@pytest.mark.parametrize(("missed", "age"), [(("n2", "n3", "n4"), 5), (("n2",), 40)])
def test_a_starting_or_outvoted_neighbour_shows_no_failure(missed, age) -> None:
    times = {**dict.fromkeys(BY_NAME, NOW - 900), "n1": NOW - age}
    result = connectivity({"n1": dict.fromkeys(missed, "unknown")}, reported_at=times)
    assert set(states(result)) == {"heard"}


def test_further_reports_do_not_restart_a_suspicion() -> None:
    latest = None
    for at, state in enumerate(("dead", "alive", "unknown", "unknown")):
        report = builders.report(N1, neighbours=_neighbours(N1, {"n2": state}))
        latest = devices.to_received_report(report, at, None, latest)
    assert latest.suspicions == {N2.id: 2}
