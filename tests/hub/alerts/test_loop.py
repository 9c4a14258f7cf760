"""The alert loop, with a real database."""

import math
from pathlib import Path

import pytest

from edge.api.alerts import AlertRow
from edge.errors import StoreError
from edge.placement.left_behind import LeftBehindVolume
from edge.telemetry.keys import METRICS_BY_NAME
from hub.alerts import loop
from hub.alerts.loop import (
    ALERTS_DB_KEY,
    CLOCK_OFFSET_METRIC,
    EVALUATION_INTERVAL,
    STARTUP_GRACE,
    AlertEvaluator,
)
from hub.fleet.devices import DevicePresence
from hub.intake.writer import StateWriter
from hub.store.database import Database
from hub.store.records import WriteBatch
from tests.support import builders, metric_samples, offline_hub
from tests.support.alerting import evaluate_for
from tests.support.builders import Device, signed
from tests.support.deploy_keys import key_list
from tests.support.offline_hub import Clock

N1 = Device("n1")


async def prepare(writer: StateWriter) -> None:
    """Set up a fleet whose only device has a replica and is offline."""
    await offline_hub.adopt_and_enrol(writer, N1)
    offline_hub.report(writer, N1)
    await offline_hub.post(writer, signed(builders.deployment()))
    writer.state.presence[N1.id] = DevicePresence(is_online=False, at=writer.clock())


async def test_alert_survives_a_restart_and_is_emitted_once(tmp_path: Path) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await prepare(writer)
        evaluator = AlertEvaluator(writer=writer)
        evaluator.load_stored_alerts()
        await evaluate_for(evaluator, clock, 600)
        (row,) = writer.alerts.alerts
        assert (row.kind, row.subjects, row.sites) == ("device-gone", ("n1",), ("home",))
        (event,) = [each for each in writer.backlog.events if each.kind == "alert"]
        assert event.text.startswith("device-gone began: n1 is unreachable")
        assert (event.node, event.site) == ("n1", "home")
        await writer.flush()
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        writer.state.presence[N1.id] = DevicePresence(is_online=False, at=writer.clock())
        evaluator = AlertEvaluator(writer=writer)
        evaluator.load_stored_alerts()
        assert writer.alerts.alerts == (row,)
        await evaluate_for(evaluator, clock, 600)
        assert writer.alerts.alerts == (row,)
        assert not [each for each in writer.backlog.events if each.kind == "alert"]


async def test_waits_for_the_startup_grace_period(tmp_path: Path) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await prepare(writer)
        for since in (math.inf, clock.now):
            writer.state.subscribed_since = since
            assert not loop.is_ready_to_evaluate(writer.state, clock.now + STARTUP_GRACE - 1)
        assert loop.is_ready_to_evaluate(writer.state, clock.now + STARTUP_GRACE)


async def test_data_left_behind_is_reported_during_the_startup_grace_period(tmp_path: Path) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await prepare(writer)
        writer.state.subscribed_since = clock.now
        volume = LeftBehindVolume(volume="data", node="n2", slot="web/web.1", runs_on="n1")
        writer.state.left_behind = (volume,)
        await evaluate_for(AlertEvaluator(writer=writer), clock, EVALUATION_INTERVAL)
        assert "data-left-behind" in {row.kind for row in writer.alerts.alerts}


async def test_corrupt_stored_alerts_are_reset_and_reported(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await writer.database.commit(WriteBatch(meta={ALERTS_DB_KEY: '{"open": 7}'}))
    async with offline_hub.open_writer(tmp_path) as writer:
        AlertEvaluator(writer=writer).load_stored_alerts()
        assert writer.alerts.alerts == ()
        assert [each.kind for each in writer.backlog.events] == ["damaged"]


async def test_maintenance_defers_new_alerts(tmp_path: Path) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await prepare(writer)
        await offline_hub.post(writer, signed(builders.maintenance(until=clock.now + 1800)))
        evaluator = AlertEvaluator(writer=writer)
        evaluator.load_stored_alerts()
        await evaluate_for(evaluator, clock, 1800)
        assert writer.alerts.alerts == ()
        await evaluate_for(evaluator, clock, 600)
        assert [each.kind for each in writer.alerts.alerts] == ["device-gone"]


async def test_clock_skew_comes_from_the_device_metrics(tmp_path: Path) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        writer.history.record(
            "n1",
            metric_samples.metrics_message({CLOCK_OFFSET_METRIC: 3600.0}, clock.now),
            clock.now,
        )
        evaluator = AlertEvaluator(writer=writer)
        evaluator.load_stored_alerts()
        await evaluate_for(evaluator, clock, 900)
        (row,) = writer.alerts.alerts
        assert row.text == "the clock of n1 is 3600 s behind"
        assert CLOCK_OFFSET_METRIC in METRICS_BY_NAME


async def test_outage_raises_an_alert_within_a_minute_even_after_a_hub_start(
    tmp_path: Path,
) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        crashed = builders.status("web/web.1", state="backing-off", healthy=False)
        offline_hub.report(writer, N1, replicas=(crashed,))
        await offline_hub.post(writer, signed(builders.deployment()))
        writer.state.subscribed_since = clock.now
        evaluator = AlertEvaluator(writer=writer)
        await evaluate_for(evaluator, clock, 60)
        assert [each.kind for each in writer.alerts.alerts] == ["workload-down"]
        offline_hub.report(writer, N1, 2, replicas=(builders.status("web/web.1"),))
        await evaluate_for(evaluator, clock, 140)
        assert writer.alerts.alerts == ()


async def test_failing_writes_are_notified_and_resolve_without_other_writes(tmp_path: Path) -> None:
    clock, notified = Clock(), []
    offline_hub.init_hub(tmp_path)

    def enqueue(rows: tuple[AlertRow, ...]) -> dict[str, str]:
        notified.extend((row.kind, bool(row.ended_at)) for row in rows)
        return {}

    def full(_: WriteBatch) -> None:
        raise StoreError("the disk is full")

    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        evaluator = AlertEvaluator(writer=writer, enqueue=enqueue)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Database, "commit", staticmethod(full))
            with pytest.raises(StoreError):
                await offline_hub.post(writer, signed(builders.deployment()))
            for _ in range(6):
                with pytest.raises(StoreError):
                    await evaluate_for(evaluator, clock, EVALUATION_INTERVAL)
        assert notified == [("hub-write-failed", False)]
        await evaluate_for(evaluator, clock, 160)
        assert notified[1:] == [("hub-write-failed", True)]


async def test_dashboard_port_in_use_raises_an_alert(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        writer.dashboard_problem = "cannot listen on port 443"
        await AlertEvaluator(writer=writer).evaluate()
        assert [each.kind for each in writer.alerts.alerts] == ["dashboard-down"]


@pytest.mark.parametrize("has_broker", [True, False])
async def test_summary_follows_the_documents_right_after_a_restart(tmp_path, has_broker) -> None:
    clock = Clock()
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        await offline_hub.post(writer, signed(key_list(expires_at=clock.now + 3 * builders.DAY)))
        await evaluate_for(AlertEvaluator(writer=writer), clock, 200)
        (before,) = writer.alerts.alerts
        await writer.flush()
    clock.now += 4 * builders.DAY
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        writer.state.subscribed_since = clock.now if has_broker else math.inf
        evaluator = AlertEvaluator(writer=writer)
        evaluator.load_stored_alerts()
        await evaluate_for(evaluator, clock, EVALUATION_INTERVAL)
        (after,) = writer.alerts.alerts
        assert after.id == before.id
        assert ("expired" in before.text, "expired" in after.text) == (False, True)
        renewed = key_list(2, expires_at=clock.now + 90 * builders.DAY)
        await offline_hub.post(writer, signed(renewed))
        await evaluate_for(evaluator, clock, EVALUATION_INTERVAL)
        assert [each.is_resolving for each in evaluator.published.open] == [True]


async def test_lost_redundancy_is_not_in_the_list_that_fails_an_older_status(tmp_path) -> None:
    clock = Clock()
    voter = Device("n2")
    strict = builders.deployment(workloads=(builders.workload(failover="strict"),))
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, clock) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, voter)
        offline_hub.report(writer, N1)
        await offline_hub.post(writer, signed(builders.voters(N1, voter)))
        await offline_hub.post(writer, signed(strict))
        await evaluate_for(AlertEvaluator(writer=writer), clock, 500)
        (row,) = writer.alerts.advisories
        assert (row.kind, row.subjects) == ("redundancy-lost", ("n2",))
        assert row not in writer.alerts.alerts
