from msgspec.structs import replace

from hub.api import rollout_rows
from hub.dashboard.parts import waves
from hub.dashboard.parts.waves import RolloutWaveProgress
from tests.support import rollout_hub
from tests.support.rollout_hub import LIMITS, N2, Hub
from tests.support.rollout_samples import bad, proved, rollout_view


def wave_views(hub: Hub) -> tuple[RolloutWaveProgress, ...]:
    """Return the waves of web's rollout."""
    row = rollout_rows.build_rollout_status(
        rollout_rows.take_rollout_snapshot(hub.state, hub.now), "web"
    )
    return waves.rollout_waves(row, LIMITS)


def test_each_wave_shows_its_targets_and_progress() -> None:
    first, second = wave_views(rollout_hub.rolling())
    assert (first.position, first.targets, first.headline) == ("here", "n1", "0 of 1 verified")
    assert first.badges == ["busy"]
    assert (second.position, second.targets, second.headline) == ("later", "100%", "2 waiting")
    assert second.text == "Devices update only after wave 1 is verified."


def test_offline_device_does_not_hold_up_a_wave() -> None:
    hub = rollout_hub.past_canary()
    hub.away(N2)
    first, second = wave_views(hub)
    assert (first.position, first.badges) == ("past", ["ok"])
    assert sorted(second.badges) == ["busy", "offline"]
    assert second.text == "1 updating, 1 offline."


def test_finished_wave_is_unchanged_when_a_device_goes_offline() -> None:
    hub = rollout_hub.past_canary()
    hub.prove(2)
    hub.decide()
    finished = wave_views(hub)
    hub.away(N2)
    hub.decide()
    assert wave_views(hub) == finished


def test_many_sites_get_the_badge_of_their_worst_replica() -> None:
    replicas = [proved(n, site=f"shop-{n // 2}") for n in range(2, 14)]
    row = rollout_view(*replicas, bad(14, site="shop-1"))
    _, second = waves.rollout_waves(row, replace(LIMITS, waves_by="site"))
    assert second.counts == {"down": 1, "ok": 5}
