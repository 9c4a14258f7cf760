"""The alert about the writes that a takeover may have lost, while the former primary is away."""

import pytest

from edge import health
from hub.api import health_rows, rollout_rows
from tests.sim.data_helpers import database, fault, run_site, running


def alerts(site):
    """Return the advice of each problem that raises ``data-left-behind``."""
    state = site.hub.state
    now = max(each.received_at for each in state.reports.values())
    rows = health_rows.collect_rows(state, now, rollout_rows.take_rollout_snapshot(state, now))
    problems = (e for e in health.find_problems(rows) if e.kind.alert == "data-left-behind")
    return [each.advice for each in problems]


def accept_advice(site):
    (successor,) = running(site)
    return f"edgectl volumes accept-loss db/data@{successor}"


@pytest.mark.parametrize(("mode", "devices"), [("available", 2), ("strict", 3)])
def test_alert_lasts_from_the_takeover_until_the_tail_appears(mode, devices):
    site = run_site(database(mode), fault("kill", "n1@37s"), until=100.0, devices=devices)
    (advice,) = alerts(site)
    assert accept_advice(site) in advice
    site.nodes["n1"].boot()
    (advice,) = alerts(site.run_for(30))
    assert "volumes backup" in advice
    site.nodes["n1"].cut_power()
    assert alerts(site.run_for(60)) == [advice]


def test_alert_ends_if_the_takeover_lost_nothing(monkeypatch):
    site = run_site(database(), until=20.0)
    with monkeypatch.context() as patch:
        patch.setattr(type(site.oracle), "write", lambda *_: None)
        site.run_for(15)
    site.nodes["n1"].cut_power()
    assert len(alerts(site.run_for(40))) == 1
    site.nodes["n1"].boot()
    assert alerts(site.run_for(30)) == []


def test_accepted_loss_stays_accepted():
    site = run_site(database(), fault("kill", "n1@37s"), until=80.0)
    state = site.hub.state
    (loss,) = state.missing_volumes("n2")
    state.losses = state.losses.without([loss])
    site.nodes["n2"].restart_daemon()
    assert alerts(site.run_for(40)) == []


def test_handover_raises_no_alert():
    site = run_site(database(), fault("leave", "n1@37s"), fault("kill", "n1@50s"), until=100.0)
    assert (running(site), alerts(site)) == (["n2"], [])
