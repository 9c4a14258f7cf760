from hub.dashboard.model import snapshot
from hub.dashboard.model.deployments import DeploymentSummary
from hub.dashboard.model.snapshot import SnapshotExtras
from hub.store.state import HubState
from tests.support import corner_shops, staged
from tests.support.staged import Hub


def line(state: HubState, name: str, now: float) -> DeploymentSummary:
    """A deployment as the first page shows it."""
    found = snapshot.take_snapshot(state, SnapshotExtras(), now).deployments
    (only,) = [each for each in found if each.name == name]
    return only


def test_a_deployment_says_where_it_runs_and_what_is_missing() -> None:
    """And what becomes of it when a device is lost."""
    shops = corner_shops.troubled()
    tills = line(shops.state, "tills", shops.now)
    assert (tills.where, tills.failover) == ("every till", "stays on its device")
    assert (tills.healthy, tills.total, tills.missing) == (20, 24, {"down": 1, "offline": 3})
    payments = line(shops.state, "payments", shops.now)
    assert payments.failover == "moves, never runs twice"


def rollout(hub: Hub) -> tuple[int, str, str]:
    """The version a rollout ends at, and how it is."""
    found = line(hub.state, "web", hub.now)
    return found.version, found.badge, found.state


def test_a_rollout_is_said_in_two_words() -> None:
    """The version is the one that everything ends at."""
    assert rollout(Hub()) == (1, "ok", "done")
    assert rollout(staged.rolling()) == (2, "busy", "wave 1 of 2")
    assert rollout(staged.failed()) == (1, "busy", "2 rolling back")


def test_without_a_rollout_it_is_done_when_everybody_has_it() -> None:
    """There are no waves to count."""
    hub = Hub()
    hub.take(staged.version(2))
    hub.decide()
    assert rollout(hub) == (2, "busy", "updating")
    hub.run(2)
    assert rollout(hub) == (2, "ok", "done")
