"""A large fleet needs longer than `RECONNECT_TIMEOUT` to return to a restarted broker."""

from pathlib import Path

import pytest

from edge.model import Neighbour
from hub.alerts.loop import EVALUATION_INTERVAL, AlertEvaluator
from hub.fleet.devices import DevicePresence
from hub.intake.writer import StateWriter
from tests.support import builders, offline_hub
from tests.support.builders import Device, signed
from tests.support.offline_hub import Clock

DEVICES = (Device("n1"), Device("n2"), Device("n3"))
SLOWEST_RECONNECT = 240.0
"""The target of `./dev bench scale` for 10,000 devices."""


def report_healthy(writer: StateWriter, device: Device, seq: int) -> None:
    assignment = writer.state.assignments.get(device.id)
    places = assignment.replicas if assignment else ()
    replicas = tuple(builders.status(each.slot, term=each.term) for each in places)
    others = (each for each in DEVICES if each is not device)
    neighbours = tuple(Neighbour(device=e.id, name=e.name, state="alive") for e in others)
    offline_hub.report(writer, device, seq, replicas=replicas, neighbours=neighbours)


async def deploy(writer: StateWriter) -> None:
    await offline_hub.adopt_and_enrol(writer, *DEVICES)
    for device in DEVICES:
        report_healthy(writer, device, 1)
    workloads = (
        builders.workload("agent", every="*"),
        builders.workload("db", failover="strict"),
        builders.workload("web"),
    )
    deployment = builders.deployment(workloads=workloads)
    await offline_hub.post(writer, signed(builders.voters(*DEVICES)), signed(deployment))
    for device in DEVICES:
        report_healthy(writer, device, 2)


async def run_for(evaluator: AlertEvaluator, clock: Clock, seconds: float) -> None:
    for _ in range(int(seconds / EVALUATION_INTERVAL)):
        clock.now += EVALUATION_INTERVAL
        await evaluator.writer.run_scheduler()
        await evaluator.evaluate()


@pytest.mark.parametrize("has_last_wills", [False, True])
@pytest.mark.parametrize("late_count", [1, 2, 3])
async def test_late_devices_raise_no_alert_and_keep_their_replicas(
    tmp_path: Path, late_count: int, has_last_wills: bool
) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await deploy(writer)
        state = writer.state
        evaluator = AlertEvaluator(writer=writer)
        await run_for(evaluator, clock, EVALUATION_INTERVAL)
        assignments = dict(state.assignments)
        assert state.placement.places["web/db.1"] == "n1"

        state.broker_since = state.subscribed_since = clock.now
        if has_last_wills:
            state.presence |= {e.id: DevicePresence(is_online=False, at=clock.now) for e in DEVICES}
        await run_for(evaluator, clock, EVALUATION_INTERVAL)
        for device in DEVICES[late_count:]:
            report_healthy(writer, device, 3)
        await run_for(evaluator, clock, SLOWEST_RECONNECT)
        assert state.device_statuses(clock.now)["n1"].state == "offline"
        for device in DEVICES[:late_count]:
            report_healthy(writer, device, 3)
        await run_for(evaluator, clock, EVALUATION_INTERVAL)

        assert not (*writer.alerts.active, *writer.alerts.ended)
        assert state.assignments == assignments
