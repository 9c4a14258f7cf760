"""The result of a simulation, as text and as JSON."""

import json

from edge import model
from edge.tools.ctl.output import playback, tables
from edge.tools.ctl.output.playback import (
    SIMULATION_WARMUP_SECONDS,
    SimulatedReplicaOutcome,
    SimulationResult,
    TimelineEntry,
)
from edge.tools.sim import fleet
from edge.tools.sim.scenario.faults import SimFault
from edge.tools.sim.scenario.scenario import Scenario


def workload(**fields):
    """Return a workload that can fail over."""
    given = {"replicas": 1, "failover": "available"} | fields
    return model.Workload(name="web", image=fleet.fake_image("web:1"), **given)


def scenario(*faults, devices=3, seconds=30.0, **fields):
    """Return a scenario with one site, one deployment and these faults."""
    return Scenario(
        seed=7,
        sites={"a": devices},
        duration=SIMULATION_WARMUP_SECONDS + seconds,
        deployments={"shop": (workload(**fields),)},
        faults=faults,
    )


def test_timeline_shows_a_failover_from_kill_to_recovery():
    result = playback.run_simulation(
        scenario(SimFault(kind="kill", at=SIMULATION_WARMUP_SECONDS + 10, node="n1"))
    )
    kinds = [each.kind for each in result.timeline if each.kind != "moved"]
    assert kinds[:3] == ["runs", "kill", "ended"]
    recovery = [each for each in kinds[3:] if each != "dead"]  # neighbours may notice late
    assert recovery[-3:] == ["takeover", "started", "answers"]
    assert [each.at for each in result.timeline if each.kind == "kill"] == [10.0]
    (replica,) = result.replicas
    assert (replica.replica, replica.takeovers, replica.term) == ("shop/web.1", 1, 2)
    ((began, ended),) = replica.gaps
    assert began == 10.0
    assert ended - began < 4.0
    assert replica.doubled_seconds == 0.0


def test_result_is_deterministic_with_or_without_progress_ticks():
    failure = scenario(
        SimFault(kind="kill", at=SIMULATION_WARMUP_SECONDS + 1, node="n1"), seconds=5.0
    )
    ticks: list[float] = []
    assert playback.run_simulation(failure) == playback.run_simulation(failure, ticks.append)
    assert sum(ticks) == failure.duration


def test_timeline_without_faults_shows_only_the_initial_state():
    result = playback.run_simulation(scenario(seconds=5.0))
    assert [each.kind for each in result.timeline] == ["runs"]
    assert result.replicas[0].gaps == ()


def test_reports_a_workload_that_matches_no_device():
    result = playback.run_simulation(
        scenario(every="role=sensor", replicas=0, failover="none", seconds=5.0)
    )
    assert result.unmatched == ("shop/web",)
    assert "shop/web: no device matches" in playback.format_simulation_result(result)


RESULT = SimulationResult(
    seed=1,
    seconds=60.0,
    devices={"a": 2},
    timeline=(
        TimelineEntry(at=0.0, node="n1", kind="runs", replica="shop/web.1", term=1),
        TimelineEntry(at=9.5, node="n2", kind="alive", text="n1: "),
        TimelineEntry(
            at=12.0,
            node="n2",
            kind="takeover",
            replica="shop/web.1",
            text="taken over in term 2: n1 is dead (silent for 1.1 s)",
        ),
    ),
    replicas=(
        SimulatedReplicaOutcome(
            replica="shop/web.1",
            nodes=(),
            term=0,
            gaps=((10.0, 12.5), (50.0, 60.0)),
            takeovers=1,
            doubled_seconds=0.25,
            why="n2: waiting for the lease",
        ),
    ),
    unmatched=(),
    digest="0",
)


def test_text_has_a_filtered_timeline_and_a_table():
    lines = playback.format_simulation_result(RESULT).split("\n")
    assert lines[0] == "    0.000 s  n1      runs      shop/web.1 (term 1)"
    assert lines[1].endswith("shop/web.1: taken over in term 2: n1 is dead")
    assert lines[-2].split() == [
        "REPLICA", "FINAL", "NODE", "DOWNTIME", "TAKEOVERS", "RAN", "TWICE",
    ]  # fmt: skip
    assert "none: n2: waiting for the lease" in lines[-1]
    assert "2.5 s + 10.0 s" in lines[-1]
    assert lines[-1].endswith("0.2 s")


def test_json_has_every_event():
    read = json.loads(tables.to_json(RESULT))
    assert [each["kind"] for each in read["timeline"]] == ["runs", "alive", "takeover"]
    assert read["replicas"][0]["gaps"] == [[10.0, 12.5], [50.0, 60.0]]
