"""A site where nothing can fail over probes rarely, also beside members that do not."""

import pytest
from msgspec.structs import replace

from netmesh.neighbour import DIRECT_ROUTE_STALE_AFTER
from netmesh.probing import RELAXED_PROBE_INTERVAL
from tests.support.mesh_net import Net


def set_pace(net: Net, names: list[str], *, is_relaxed: bool) -> None:
    for name in names:
        machine = net.machines[name]
        net.act(name, machine.set_roster(replace(machine.roster, is_relaxed=is_relaxed), net.now))


def relaxed_site(count: int = 3, fast: int = 0, **settings) -> Net:
    """The last ``fast`` members keep the usual pace, as those of release 0.6.0 do."""
    net = Net(count=count, **settings)
    set_pace(net, list(net.machines)[: count - fast], is_relaxed=True)
    net.run_until(net.is_whole, 60)
    net.run(10)
    return net


def sent_bytes(net: Net) -> int:
    net.sent.clear()
    net.run(30)
    return net.sent.total()


def test_a_small_site_sends_a_third_less():
    assert sent_bytes(relaxed_site()) < sent_bytes(relaxed_site(fast=3)) * 2 / 3


@pytest.mark.parametrize(("count", "fast"), [(2, 0), (3, 0), (3, 1), (3, 2), (6, 0)])
def test_a_dead_device_is_still_detected(count, fast):
    for seed in range(3):
        net = relaxed_site(count, fast, seed=seed)
        net.kill("n1")
        net.run_until(lambda net=net: net.everybody_sees("n1", "dead"), 4)
        assert {who for _, _, who in net.deaths()} == {"n1"}


@pytest.mark.parametrize("count", [2, 3])
def test_the_wait_for_a_probe_does_not_shorten_the_pause_that_is_tolerated(count):
    for phase in range(14):
        net = relaxed_site(count)
        net.run(phase * RELAXED_PROBE_INTERVAL / 14)
        net.stalls["n1"] = net.now + 0.9
        net.run(5)
        assert not net.deaths()


@pytest.mark.parametrize("fast", [0, 1, 2])
def test_packet_loss_causes_no_false_failure(fast):
    net = relaxed_site(fast=fast, loss=0.1)
    net.run(120)
    assert not net.deaths()


@pytest.mark.parametrize("count", [2, 3, 5])
def test_the_direct_route_does_not_become_stale(count):
    net = relaxed_site(count)
    for _ in range(300):
        net.run(0.1)
        peers = net.machines["n1"].neighbours.values()
        assert net.now - min(e.answered_directly_at for e in peers) <= DIRECT_ROUTE_STALE_AFTER


def test_detection_is_fast_as_soon_as_something_can_fail_over():
    for phase in range(7):
        net = relaxed_site()
        net.run(phase * RELAXED_PROBE_INTERVAL / 7)
        set_pace(net, ["n1", "n2", "n3"], is_relaxed=False)
        net.kill("n1")
        net.run_until(lambda net=net: net.everybody_sees("n1", "dead"), 1.2)
