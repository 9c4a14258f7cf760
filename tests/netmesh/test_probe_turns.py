"""At a small site, the members take turns to begin a round, and the others only reply."""

import pytest

from netmesh.neighbour import DIRECT_ROUTE_STALE_AFTER
from netmesh.probing import PROBE_INTERVAL, PROBED_WITHIN, TRIGGERED_PROBE_DELAY
from tests.support.mesh_net import Net

ROUNDS = 50


def settled_site(seed: int) -> Net:
    net = Net(count=3, seed=seed)
    net.run_until(net.is_whole, 60)
    net.run(10)
    return net


@pytest.mark.parametrize("seed", range(3))
def test_only_one_member_probes_in_a_round(seed):
    net = settled_site(seed)
    datagrams = []
    net.tap = lambda _, datagram: datagrams.append(datagram)
    net.run(ROUNDS * PROBE_INTERVAL)
    assert len(datagrams) / ROUNDS < 4.5


@pytest.mark.parametrize("seed", range(3))
def test_each_member_still_hears_and_reaches_the_others(seed):
    net = settled_site(seed)
    for _ in range(500):
        net.run(0.02)
        for machine in net.machines.values():
            for peer in machine.neighbours.values():
                assert net.now - peer.heard_at < 2 * PROBE_INTERVAL + TRIGGERED_PROBE_DELAY
                assert net.now - peer.answered_directly_at < DIRECT_ROUTE_STALE_AFTER


@pytest.mark.parametrize("phase", range(12))
def test_both_survivors_check_a_dead_member_after_one_round(phase):
    net = settled_site(0)
    net.run(phase * PROBE_INTERVAL / 4)
    device = net.devices["n1"].id
    views = [net.machines[name].neighbours[device] for name in ("n2", "n3")]
    net.kill("n1")
    heard_at = max(each.heard_at for each in views)
    net.run(heard_at + TRIGGERED_PROBE_DELAY + PROBED_WITHIN + 0.01 - net.now)
    assert all(each.failure_check for each in views)


@pytest.mark.parametrize("phase", range(24))
def test_a_skipped_probe_does_not_shorten_the_pause_that_is_tolerated(phase):
    net = settled_site(0)
    net.run(phase * PROBE_INTERVAL / 8)
    net.stalls["n1"] = net.now + 0.6
    net.run(3)
    assert not net.deaths()
