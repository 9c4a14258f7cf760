"""A standby that knows that the primary ran on without it waits, whatever ``max_lag`` allows."""

import pytest

from edge import health
from edge.health import Kind
from edge.model import conditions
from edge.tools.sim.results import runner
from edge.tools.sim.scenario.faults import parse_link_cut
from hub.api import health_rows, rollout_rows
from node.failover.boot_wait import BOOT_WAIT
from tests.sim.data_helpers import (
    NODES,
    database,
    diverged,
    fault,
    missing_rows,
    promote,
    run_site,
    running,
    standby,
)

FOUR_DAYS = 4 * 86_400.0
NO_HUB = parse_link_cut("hub@25s", NODES)


def open_site(*faults, mode="available", devices=2):
    """Return a site whose primary is n1, after its first syncs, and the name of the standby."""
    site = run_site(database(mode, max_lag=FOUR_DAYS), *faults, until=30.0, devices=devices)
    return site, standby(site)


def shut_down(site, name):
    """Stop the daemon and the device without a handover, as when that has failed."""
    site.nodes[name].stop_daemon()
    site.run_for(0.5).nodes[name].cut_power()


def leave(site, name):
    site.nodes[name].daemon.failover.leave()
    site.run_for(3).nodes[name].cut_power()


def cut_power(site, name):
    site.nodes[name].cut_power()


def open_without_primary(site, name):
    """Let the primary run on, switch it off, and then boot only the standby."""
    cut_power(site.run_for(30), "n1")
    site.run_for(10).nodes[name].boot()
    return site.run_for(BOOT_WAIT + 30)


@pytest.mark.parametrize(("mode", "devices"), [("available", 2), ("available", 3), ("strict", 3)])
@pytest.mark.parametrize(
    ("switch_off", "faults"), [(cut_power, ()), (leave, (NO_HUB,)), (shut_down, (NO_HUB,))]
)
def test_site_waits_for_the_device_that_was_on_last(mode, devices, switch_off, faults):
    site, name = open_site(*faults, mode=mode, devices=devices)
    switch_off(site, name)
    assert running(open_without_primary(site, name)) == []
    site.nodes["n1"].boot()
    assert len(running(site.run_for(90))) == 1
    assert (missing_rows(site), diverged(site)) == ([], set())


def test_shutdown_is_remembered_across_boots_and_a_wrong_clock():
    site, name = open_site(NO_HUB)
    shut_down(site, name)
    site.nodes[name].clock_offset = -65.0
    shut_down(open_without_primary(site, name), name)
    site.nodes[name].boot()
    assert running(site.run_for(BOOT_WAIT + 30)) == []


def test_alert_names_the_promotion_that_ends_the_wait():
    site, name = open_site()
    cut_power(site, name)
    state = open_without_primary(site, name).hub.state
    now = max(each.received_at for each in state.reports.values())
    rows = health_rows.collect_rows(state, now, rollout_rows.take_rollout_snapshot(state, now))
    (down,) = (each for each in health.find_problems(rows) if each.kind is Kind.WORKLOAD_DOWN)
    (promotion,) = filter(None, map(conditions.find_promotion, rows.replicas))
    assert promotion.node == name
    assert promotion.command in f"{down.summary} {down.advice}"
    assert running(promote(site, name)) == [name]


def test_standby_does_not_wait_for_an_unreachable_hub():
    site, name = open_site(NO_HUB)
    cut_power(site, name)
    assert running(open_without_primary(site, name)) == [name]


@pytest.mark.parametrize("switch_off", [shut_down, cut_power])
def test_next_sync_ends_the_knowledge(switch_off):
    """The hub is lost meanwhile, so the standby's stored assignment still calls it outlived."""
    site, name = open_site(parse_link_cut("hub@75s", NODES))
    switch_off(site, name)
    site.run_for(35).nodes[name].boot()
    cut_power(site.run_for(50), name)
    cut_power(site, "n1")
    site.nodes[name].boot()
    assert running(site.run_for(BOOT_WAIT + 30)) == [name]


def test_power_cut_of_the_whole_site_outlives_nobody():
    site, name = open_site()
    cut_power(site, name)
    cut_power(site, "n1")
    site.run_for(60).nodes[name].boot()
    assert running(site.run_for(BOOT_WAIT + 30)) == [name]
    assert runner.check_invariants(site) == []


def test_standby_that_was_on_last_takes_over():
    site, name = open_site()
    shut_down(site, "n1")
    shut_down(site.run_for(14), name)
    site.run_for(30).nodes[name].boot()
    assert running(site.run_for(BOOT_WAIT + 30)) == [name]


def test_stop_and_start_of_the_daemon_is_no_shutdown():
    site, name = open_site()
    site.nodes[name].stop_daemon()
    cut_power(site.run_for(30), "n1")
    site.nodes[name].start_daemon()
    assert running(site.run_for(60)) == [name]


@pytest.mark.parametrize("switch_off", ["stop_daemon", "leave"])
@pytest.mark.parametrize("delay", [0.0, 0.3, 2.0])
@pytest.mark.parametrize("order", [("n1", "n2"), ("n2", "n1")])
def test_devices_that_shut_down_together_do_not_wait_for_each_other(switch_off, delay, order):
    site, _ = open_site()
    for name in order:
        node = site.nodes[name]
        (node.daemon.failover.leave if switch_off == "leave" else node.stop_daemon)()
        site.kernel.after(4.0, node.cut_power)
        site.run_for(delay)
    for node in site.run_for(30).nodes.values():
        node.boot()
    assert len(running(site.run_for(60))) == 1
    assert (missing_rows(site), diverged(site)) == ([], set())


def test_hub_cannot_stop_the_takeover_of_a_standby_that_has_seen_the_primary():
    """In a split the primary reports the standby as lost, as a hostile hub could at any time."""
    site, name = open_site(parse_link_cut("n1-n2@31s", NODES), fault("kill", "n1@44s"))
    site.run(45.0).nodes[name].restart_daemon()
    assert running(site.run_for(60)) == [name]
