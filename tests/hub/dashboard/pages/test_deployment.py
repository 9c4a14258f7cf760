from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from edge.model import Hours
from edge.rollout.shapes import Window
from edge.tools.ctl.rollout import control
from hub.api import rollout_rows
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.pages import deployment, router
from hub.dashboard.parts.times import TimeFormatter
from tests.support import builders, corner_shops, rollout_hub, troubled_fleets
from tests.support.rollout_hub import N1, Hub, page


def paused() -> Hub:
    """An operator paused the rollout."""
    hub = rollout_hub.past_canary()
    hub.take(builders.control(version=1, target=2))
    hub.decide()
    return hub


@pytest.mark.parametrize(
    ("hub", "title", "steps"),
    [
        (Hub(), "Revision 1 of web is deployed.", ""),
        (rollout_hub.rolling(), "Revision 2 of web is in wave 1 of 2.", "pause promote abort"),
        (rollout_hub.past_canary(), "Revision 2 of web is in wave 2 of 2.", "pause abort"),
        (
            paused(),
            "Revision 2 of web is paused. 1 replica updated, 2 not yet.",
            "resume abort",
        ),
        (rollout_hub.failed(), "Revision 2 of web failed. Rolling back to revision 1.", ""),
    ],
)
def test_title_and_commands_match_the_rollout_phase(hub: Hub, title: str, steps: str) -> None:
    result = page(hub)
    assert result.title == title
    commands = [f"edgectl rollout {step} web" for step in steps.split()]
    assert [each.command for each in result.steps] == commands


def test_a_finished_rollout_has_the_headings_of_a_deployment_at_rest() -> None:
    def section(hub: Hub) -> str:
        taken = snapshot.take_snapshot(hub.state, DashboardExtras(), hub.now)
        return router.render_page("/deployments/web", "", taken, hub.now).parts["units"]

    hub = rollout_hub.past_canary()
    hub.prove(2, rollout_hub.N2, rollout_hub.N3)
    hub.decide()
    assert page(hub).row.phase == "done"
    assert section(hub) == section(Hub())


def test_actions_describe_their_effect() -> None:
    texts = [each.text for each in page(rollout_hub.rolling()).steps]
    assert texts == [
        "Started updates finish. 2 replicas stay on revision 1 until you resume.",
        "Starts wave 2 now, updating 2 more without waiting.",
        "1 replica rolls back to revision 1. This cannot be undone.",
    ]


def test_lists_pending_replicas_with_the_reason() -> None:
    hub = rollout_hub.rolling()
    hub.run(2, N1, healthy=False, state="starting", reason="probing")
    (only,) = page(hub).pending
    assert (only.node, only.state, only.text) == ("n1", "updating", "probing")


def test_failed_rollout_names_the_device() -> None:
    assert "n3" in page(rollout_hub.failed()).text


def test_title_names_the_devices_that_have_not_rolled_back() -> None:
    title = page(rollout_hub.partly_rolled_back()).title
    assert [name for name in ("n1", "n2", "n3") if name in title] == ["n2"]


def test_lists_revisions_newest_first() -> None:
    labels = [(e.revision.version, e.label) for e in page(rollout_hub.rolling()).revisions]
    assert labels == [(2, "rolling out"), (1, "rollback target")]


def test_unknown_deployment_has_no_page() -> None:
    hub = Hub()
    taken = snapshot.take_snapshot(hub.state, DashboardExtras(), hub.now)
    assert deployment.build_page(taken, "nope", TimeFormatter(now=hub.now)) is None


def test_lists_virtual_machines_for_their_console_commands() -> None:
    hub, till = Hub(), builders.workload("till", disk=builders.image())
    hub.take(builders.deployment(version=2, workloads=(till, builders.workload())))
    hub.decide()
    assert page(hub).machines == ["web/till"]


def test_many_sites_with_missing_replicas_get_one_row_each() -> None:
    shops = corner_shops.healthy_fleet()
    for name in (f"store-{store}-till-{till}" for store in range(1, 8) for till in (1, 2)):
        shops.run(name, f"tills/till@{name}", state="backing-off", healthy=False)
    result = page(shops.settle(), "tills")
    assert [each.more_at_site for each in result.pending] == [1] * 7
    assert "1 of 8 sites" in result.text


def test_rollback_lists_the_verified_replicas_that_still_run_the_failed_revision() -> None:
    result = page(rollout_hub.failed())
    remaining = [each for each in result.row.units if each.version == 2]
    assert any(each.proved for each in remaining)
    assert {each.node for each in remaining} <= {each.node for each in result.pending}
    staying = sum(each.proved and each.wanted == 2 for each in remaining)
    assert sum(wave.counts.get("ok", 0) for wave in result.waves) == staying


def test_the_countdown_runs_only_during_the_operating_hours() -> None:
    hub = rollout_hub.Hub()
    workload = replace(rollout_hub.EVERYWHERE, hours=Hours(opens="0 3 * * *", lasts=60.0))
    hub.take(rollout_hub.version(2, fallback=1, workloads=(workload,)))
    hub.decide()
    for state in ("ready", "running"):
        hub.run(2, N1, state=state, proved=False)
        hub.decide()
        limits = str(page(hub).limits)
        assert ("Time left" in limits) == (state == "running")
        assert ("operating hours" in limits) == (state == "ready")


def test_a_window_on_another_day_is_given_with_its_time() -> None:
    hub = Hub()
    day = datetime.fromtimestamp(hub.now, UTC) + timedelta(days=3)
    window = Window(opens=f"45 17 {day.day} * *", lasts=3600.0)
    rollout = replace(rollout_hub.LIMITS, window=window)
    hub.take(rollout_hub.version(2, fallback=1, workloads=rollout_hub.CHANGED, rollout=rollout))
    hub.decide()
    assert "17:45" in page(hub).title


def test_the_preview_of_an_abort_does_not_count_a_replica_that_went_back() -> None:
    taken = snapshot.take_snapshot(
        troubled_fleets.paused_by_failure(), DashboardExtras(), builders.NOW
    )
    row = rollout_rows.build_rollout_status(taken.rollouts, "web")
    assert "0 of 3 replicas" in control.describe_planned_action(row, "abort")
