import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from edge.errors import ConfigError
from hub import daemon
from hub.intake.writer import StateWriter
from hub.store.state import HubState
from tests.support.builders import DAY, HUB, NOW, empty_ledger


def state(floor: float) -> HubState:
    """Return the state of a hub whose fleet has seen the time ``floor``."""
    return HubState(hub=HUB.public, ledger=empty_ledger(floor=floor))


def test_refuses_to_start_with_a_clock_in_the_past() -> None:
    """Its broker would refuse every device."""
    with pytest.raises(ConfigError, match=r"1970-01-01, but .* from 2027-01-14"):
        daemon.require_plausible_clock(state(NOW), 0.0)


def test_tolerates_a_slightly_slow_clock_or_a_hub_without_a_fleet() -> None:
    daemon.require_plausible_clock(state(NOW), NOW - DAY / 2)
    daemon.require_plausible_clock(state(0.0), 0.0)


def test_only_one_hub_can_lock_a_state_folder(tmp_path: Path) -> None:
    """Two hubs would sign different documents with the same sequence numbers."""
    with (
        daemon.lock_state_folder(tmp_path),
        pytest.raises(ConfigError, match="running already"),
        daemon.lock_state_folder(tmp_path),
    ):
        pass
    with daemon.lock_state_folder(tmp_path):
        pass


def test_locking_a_missing_folder_suggests_init(tmp_path: Path) -> None:
    with (
        pytest.raises(ConfigError, match="edge-hub init"),
        daemon.lock_state_folder(tmp_path / "nowhere"),
    ):
        pass


@dataclass
class FakeWriter:
    """The part of `StateWriter` that the decision loop uses."""

    state: HubState
    now: float = NOW

    def clock(self) -> float:
        return self.now


@pytest.mark.parametrize(
    ("decides_at", "seconds"),
    [(None, 60.0), (NOW + 5.0, 5.0), (NOW - 5.0, 0.1), (NOW + 999.0, 60.0)],
)
def test_next_decision_delay_follows_the_rollout_within_bounds(
    decides_at: float | None, seconds: float
) -> None:
    hub_state = state(NOW)
    hub_state.next_decision_at = decides_at
    assert StateWriter.next_scheduling_delay(FakeWriter(hub_state)) == seconds


def test_loads_the_dashboard_pages_only_when_they_are_requested() -> None:
    """They take about 2 MiB, and many hubs never serve a page."""
    script = "import sys, hub.daemon; print(*sys.modules)"
    loaded = set(subprocess.check_output([sys.executable, "-c", script], text=True).split())
    assert "hub.dashboard.service" in loaded
    assert not loaded & {"jinja2", "hub.dashboard.pages.router", "hub.dashboard.pages.metrics"}
