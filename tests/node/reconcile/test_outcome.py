"""The restart history after an action chain."""

from node.reconcile import outcome
from tests.support.planning import Device
from tests.support.replicas import PodmanModel, a_replica


def test_pull_respects_the_registrys_retry_after():
    device = Device(PodmanModel())
    plan = device.plan([a_replica()])
    device.history = outcome.record_actions_failed(
        device.history, plan.chains[0], "429", device.now, retry_after=21600.0
    )
    plan = device.plan([a_replica()])
    assert (plan.actions, plan.wake_at) == ((), device.now + 21600.0)


def test_old_revisions_failure_does_not_count_against_the_new_one():
    """A chain may finish long after its revision was replaced."""
    device = Device(PodmanModel())
    (chain,) = device.plan([a_replica()]).chains
    device.plan([a_replica(version=2)])
    after = outcome.record_actions_failed(device.history, chain, "refused", device.now)
    assert after == device.history
