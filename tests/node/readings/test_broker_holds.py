"""For how long the clients of a starting broker wait."""

from types import SimpleNamespace

from node.desired.observed import ObservedState
from node.readings.broker_holds import HOLD_TIMEOUT, BrokerHolds

SLOT = "cold/mqtt.1"
ADDRESS = "240.0.0.2"


def running(process, busy=()):
    container = SimpleNamespace(is_running=True, address=ADDRESS, process_key=process)
    return ObservedState(containers=(container,), busy=frozenset(busy))


def test_hold_outlasts_a_slow_restart_and_ends_with_the_subscription():
    holds = BrokerHolds()
    holds.begin(SLOT, ADDRESS, running("old"), 0)
    holds.release(running("old", [SLOT]), (), 100)
    holds.release(running("new"), ["new"], 101)
    assert ADDRESS in holds.by_address
    holds.release(running("new"), (), 102)
    assert not holds.by_address


def test_wrong_port_does_not_block_the_broker():
    holds = BrokerHolds()
    holds.begin(SLOT, ADDRESS, ObservedState(), 0)
    holds.release(running("new"), ["new"], HOLD_TIMEOUT)
    assert not holds.by_address
