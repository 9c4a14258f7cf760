"""Handshakes with missing members, and their back-off."""

import pytest

from tests.support.mesh_net import Net


def alone(count: int = 3) -> Net:
    """A site of which only n1 has power."""
    net = Net(count=count)
    net.run(5.0)
    for name in list(net.machines):
        if name != "n1":
            net.kill(name)
    net.run(30.0)
    return net


def sent_by_n1(net: Net, seconds: float) -> float:
    """Bytes that n1 sends each second."""
    before = net.sent["n1"]
    net.run(seconds)
    return (net.sent["n1"] - before) / seconds


def test_handshakes_back_off() -> None:
    net = alone()
    assert 0 < sent_by_n1(net, 60.0) < 150


@pytest.mark.slow
def test_handshake_traffic_grows_slowly_with_missing_members() -> None:
    few, many = sent_by_n1(alone(4), 60.0), sent_by_n1(alone(31), 60.0)
    assert many < 4 * few


def test_retries_at_once_when_the_broker_returns() -> None:
    net = alone()
    net.run(60.0)
    net.say("n1", lambda machine: machine.set_hub_connectivity(hub=False, broker=True, now=net.now))
    missing = net.machines["n1"].neighbours.values()
    assert [each.handshake_at for each in missing] == [net.now, net.now]


def test_finds_a_device_soon_after_it_returns() -> None:
    net = alone()
    net.run(60.0)
    net.start("n2")
    assert net.run_until(lambda: net.sees("n1", "n2") == "alive", 5.0) < 3.0
