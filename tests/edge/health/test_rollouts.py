"""Alerts about rollouts."""

import pytest

from tests.support import builders, rollout_hub
from tests.support.health import N1, N2, detected


def stuck(fleet: rollout_hub.Hub) -> list[str]:
    """Return the texts of the alerts about rollouts that have not finished."""
    fleet.decide()
    return [each.text for each in detected(fleet.state, "rollout-stuck") if not each.duplicate_of]


def test_finds_a_failed_rollout_with_its_reason() -> None:
    fleet = rollout_hub.past_canary()
    fleet.run(2, N2)
    assert stuck(fleet) == []
    fleet.fail(2, rollout_hub.N3)
    fleet.decide()
    fleet.run(1, rollout_hub.N1, N2)
    assert stuck(fleet) == []
    (alert,) = detected(fleet.state, "rollout-failed")
    assert alert.text.startswith("revision 2 of web failed and was rolled back: web/web@n3")


def test_failed_rollout_names_the_devices_that_have_not_rolled_back() -> None:
    (text,) = stuck(rollout_hub.partly_rolled_back())
    assert "n2" in text
    assert "n1" not in text


@pytest.mark.parametrize("is_offline", [False, True])
def test_aborted_rollout_is_stuck_only_if_a_device_has_not_rolled_back(is_offline) -> None:
    fleet = rollout_hub.past_canary()
    fleet.run(2, N2)
    if is_offline:
        fleet.away(N2)
    fleet.take(builders.control(action="abort", target=2))
    fleet.decide()
    fleet.run(1, N1, *(() if is_offline else (N2,)))
    assert fleet.decide().rollout_states["web"].step.memory.phase == "aborted"
    assert ["n2" in text for text in stuck(fleet)] == ([True] if is_offline else [])


def test_rollout_paused_by_an_operator_is_not_stuck() -> None:
    fleet = rollout_hub.past_canary()
    fleet.take(builders.control(target=2))
    assert stuck(fleet) == []
