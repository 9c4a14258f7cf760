"""At a small site, the members take turns to begin a round, and their probes do not cross."""

import pytest

from netmesh.neighbour import DIRECT_ROUTE_STALE_AFTER
from netmesh.probing import PROBE_INTERVAL, TRIGGERED_PROBE_DELAY
from tests.support.mesh_net import Net

ROUNDS = 50


def settled_site(seed: int) -> Net:
    net = Net(count=3, seed=seed)
    net.run_until(net.is_whole, 60)
    net.run(10)
    return net


@pytest.mark.parametrize("seed", range(3))
def test_each_pair_has_one_exchange_in_a_round(seed):
    net = settled_site(seed)
    datagrams = []
    net.tap = lambda _, datagram: datagrams.append(datagram)
    net.run(ROUNDS * PROBE_INTERVAL)
    assert len(datagrams) / ROUNDS < 6.6


@pytest.mark.parametrize("seed", range(3))
def test_each_member_still_hears_and_reaches_the_others(seed):
    net = settled_site(seed)
    for _ in range(500):
        net.run(0.02)
        for machine in net.machines.values():
            for peer in machine.neighbours.values():
                assert net.now - peer.heard_at < PROBE_INTERVAL + TRIGGERED_PROBE_DELAY
                assert net.now - peer.answered_directly_at < DIRECT_ROUTE_STALE_AFTER


@pytest.mark.parametrize("victim", ["n1", "n2", "n3"])
def test_each_member_probes_a_silent_one_within_an_interval(victim):
    net = settled_site(0)
    device = net.devices[victim].id
    views = [each.neighbours[device] for name, each in net.machines.items() if name != victim]
    net.kill(victim)
    killed_at = net.now
    for peer in views:
        net.run(max(0.0, peer.heard_at + PROBE_INTERVAL + TRIGGERED_PROBE_DELAY + 0.01 - net.now))
        assert peer.probed_directly_at > killed_at
