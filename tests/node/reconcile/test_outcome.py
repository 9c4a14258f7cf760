"""What is remembered of a chain that was performed, or stopped."""

from node.reconcile import outcome
from tests.support.planning import Device
from tests.support.replicas import PodmanModel, a_replica


def test_a_registry_that_asks_for_hours_is_left_alone():
    """Asking sooner would make it worse."""
    device = Device(PodmanModel())
    plan = device.plan([a_replica()])
    device.history = outcome.chain_failed(
        device.history, plan.chains[0], "429", device.now, retry_after=21600.0
    )
    plan = device.plan([a_replica()])
    assert (plan.actions, plan.wake_at) == ((), device.now + 21600.0)


def test_a_failure_of_an_old_revision_is_not_held_against_the_new_one():
    """A chain may end long after its revision was replaced."""
    device = Device(PodmanModel())
    (chain,) = device.plan([a_replica()]).chains
    device.plan([a_replica(version=2)])
    after = outcome.chain_failed(device.history, chain, "refused", device.now)
    assert after == device.history
