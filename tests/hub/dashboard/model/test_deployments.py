from hub.dashboard.model import snapshot
from hub.dashboard.model.deployments import DeploymentSummary
from hub.dashboard.model.snapshot import DashboardExtras
from hub.store.state import HubState
from tests.support import corner_shops, rollout_hub
from tests.support.rollout_hub import Hub


def summary(state: HubState, name: str, now: float) -> DeploymentSummary:
    """Return a deployment's summary."""
    result = snapshot.take_snapshot(state, DashboardExtras(), now).deployments
    (only,) = [each for each in result if each.name == name]
    return only


def test_summary_has_placement_failover_and_missing_replicas() -> None:
    shops = corner_shops.faulty_fleet()
    tills = summary(shops.state, "tills", shops.now)
    assert (tills.where, tills.failover) == ("every till", "none")
    assert (tills.healthy, tills.total, tills.missing) == (20, 24, {"down": 1, "offline": 3})
    payments = summary(shops.state, "payments", shops.now)
    assert payments.failover == "automatic (strict)"


def rollout(hub: Hub) -> tuple[int, str, str]:
    """Return the target revision, badge and label of web's rollout."""
    result = summary(hub.state, "web", hub.now)
    return result.version, result.badge, result.state


def test_summary_has_the_target_revision_and_rollout_state() -> None:
    assert rollout(Hub()) == (1, "ok", "done")
    assert rollout(rollout_hub.rolling()) == (2, "busy", "wave 1 of 2")
    assert rollout(rollout_hub.failed()) == (1, "busy", "revision 2 rolling back")


def test_without_a_rollout_it_is_done_once_all_replicas_are_updated() -> None:
    hub = Hub()
    hub.take(rollout_hub.version(2))
    hub.decide()
    assert rollout(hub) == (2, "busy", "updating")
    hub.run(2)
    assert rollout(hub) == (2, "ok", "done")
