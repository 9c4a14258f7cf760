import pytest

from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import SnapshotExtras
from hub.dashboard.pages import deployment
from hub.dashboard.pages.deployment import DeploymentPage
from hub.dashboard.parts.times import TimeFormatter
from tests.support import builders, staged
from tests.support.staged import N1, Hub


def page(hub: Hub, name: str = "web") -> DeploymentPage:
    """A deployment's page."""
    seen = snapshot.take_snapshot(hub.state, SnapshotExtras(), hub.now)
    found = deployment.build_page(seen, name, TimeFormatter(now=hub.now))
    assert found is not None
    return found


def paused() -> Hub:
    """An operator paused the rollout."""
    hub = staged.opened()
    hub.take(builders.control(version=1, target=2))
    hub.decide()
    return hub


@pytest.mark.parametrize(
    ("hub", "title", "steps"),
    [
        (Hub(), "web 1 is fully deployed.", ""),
        (staged.rolling(), "web 2 is in wave 1 of 2.", "pause promote abort"),
        (staged.opened(), "web 2 is in wave 2 of 2.", "pause abort"),
        (paused(), "web 2 is paused. 3 replicas updated, 0 still on revision 1.", "resume abort"),
        (staged.failed(), "web 2 failed. Rolling back to revision 1.", ""),
    ],
)
def test_a_rollout_is_one_sentence_with_the_words_that_count(
    hub: Hub, title: str, steps: str
) -> None:
    """Each word with its command: the page holds no key."""
    found = page(hub)
    assert found.title == title
    commands = [f"edgectl rollout {step} web" for step in steps.split()]
    assert [each.command for each in found.steps] == commands


def test_a_word_says_what_it_will_do() -> None:
    """In numbers, before anybody signs it."""
    texts = [each.text for each in page(staged.rolling()).steps]
    assert texts == [
        "Started updates finish. 2 replicas stay on revision 1 until you resume.",
        "Starts wave 2 now: 2 more update without waiting.",
        "1 replica rolls back to revision 1. This cannot be undone.",
    ]


def test_who_did_not_prove_it_is_listed_with_the_reason() -> None:
    """That is what a rollout waits for."""
    hub = staged.rolling()
    hub.run(2, N1, healthy=False, state="starting", reason="probing")
    (only,) = page(hub).pending
    assert (only.node, only.state, only.text) == ("n1", "updating", "probing")


def test_a_failure_says_why() -> None:
    """Below the headline."""
    assert "n3" in page(staged.failed()).text


def test_versions_are_there_to_go_back_to() -> None:
    """The newest first."""
    said = [(row.version, state) for row, _, state in page(staged.rolling()).revisions]
    assert said == [(2, "rolling out"), (1, "rollback target")]


def test_there_is_no_page_of_no_deployment() -> None:
    """The address may be an old one."""
    hub = Hub()
    seen = snapshot.take_snapshot(hub.state, SnapshotExtras(), hub.now)
    assert deployment.build_page(seen, "nope", TimeFormatter(now=hub.now)) is None


def test_virtual_machines_are_named_for_their_consoles() -> None:
    """The hub cannot read those: the page has the commands."""
    hub, till = Hub(), builders.workload("till", disk=builders.image())
    hub.take(builders.deployment(version=2, workloads=(till, builders.workload())))
    hub.decide()
    assert page(hub).machines == ["web/till"]
