"""What the device's readings and alerts pass on to its updates."""

import time

import pytest

from edge.model.metrics import AlertRule
from edge.telemetry.series import SeriesKey
from node.readings.recorder import Reading
from node.rollout.bake_time import BakeState, BakingRevision
from tests.support import agents
from tests.support.collecting_device import CollectingDevice, deploy

folder = agents.folder
__all__ = ["folder"]
KEY = SeriesKey("web/web.1", "", "rejects")


@pytest.fixture
def device(folder):
    device = CollectingDevice(folder)
    deploy(device.agent, 1, telemetry=True, alerts={"high": AlertRule("rejects", above=40.0)})
    device.readings.wake()
    return device


def test_alert_without_a_reading_since_the_container_started_is_not_firing_before(device):
    """It is left from a revision that was rolled back, and must not excuse the next bad one."""
    device.readings.recorder.record([Reading(KEY, 97.0)])
    now = device.agent.device.clock()
    assert device.agent.rollouts.find_firing_rules(KEY.source, now - 60) == {"high"}
    assert not device.agent.rollouts.find_firing_rules(KEY.source, now + 60)


def test_readings_keep_their_age_and_retained_ones_are_left_out(device):
    ages = []
    rollouts = device.agent.rollouts
    rollouts.bake.state = BakeState(watched={KEY.source: BakingRevision(version=1)})
    rollouts.on_reading = lambda _key, _value, at, _: ages.append(time.monotonic() - at)
    recorder = device.readings.recorder
    recorder.record([Reading(KEY, 1.0)], is_retained=True)
    recorder.record([Reading(KEY, 1.0), Reading(KEY, 1.0, recorder.clock.now() - 600)])
    assert ages == pytest.approx([0, 600], abs=30)
