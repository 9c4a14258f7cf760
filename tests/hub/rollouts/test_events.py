from collections.abc import Callable

import pytest

from edge.documents import Document
from hub.rollouts import events
from tests.support import builders, rollout_hub
from tests.support.rollout_hub import N1, N2, N3, Hub, version


def events_after(hub: Hub, act: Callable[[], None]) -> list[str]:
    """Run ``act``, and return the event texts of the next decision."""
    before = dict(hub.state.rollout_records)
    act()
    decided = hub.decide()
    return [text for _, text in events.progress_events(before, decided.rollout_states)]


def test_emits_an_event_for_each_wave_and_for_completion() -> None:
    hub = Hub()
    revision = version(2, fallback=1)
    assert events_after(hub, lambda: hub.take(revision)) == ["revision 2: wave 1 of 2 started"]
    assert events_after(hub, lambda: None) == []
    opened = events_after(hub, lambda: hub.prove(2, N1))
    assert opened == ["revision 2: wave 2 of 2 started"]
    assert events_after(hub, lambda: hub.prove(2, N2, N3)) == ["revision 2 is done"]


def test_failure_event_names_the_device_and_the_reason() -> None:
    hub = rollout_hub.past_canary()
    hub.run(2, N2)
    why = "web/web@n3 failed at revision 2 on n3: it exits"
    assert events_after(hub, lambda: hub.fail(2, N3)) == [
        f"revision 2 is rolling back to revision 1: {why}"
    ]
    assert events_after(hub, lambda: hub.run(1, N1, N2)) == [
        f"revision 2 failed, all devices rolled back to revision 1: {why}"
    ]


def test_event_names_devices_that_have_not_rolled_back() -> None:
    hub = rollout_hub.past_canary()
    hub.run(2, N2)
    hub.away(N2)
    why = "web/web@n3 failed at revision 2 on n3: it exits"
    hub.fail(2, N3)
    hub.decide()
    assert events_after(hub, lambda: hub.run(1, N1)) == [
        f"revision 2 failed, all devices but n2 rolled back to revision 1: {why}"
    ]


def test_blocked_devices_are_reported_once_with_the_remedy() -> None:
    hub = rollout_hub.past_canary()
    hub.prove(2, N2)
    hub.decide()
    (expected,) = blocked_texts(hub, builders.revocation(devices=(N1.id,)))
    why = "too few valid health reports show it works"
    what = "`edgectl rollout promote web` overrides this"
    assert expected == f"revision 2 cannot reach n3: {why}; {what}"
    assert blocked_texts(hub) == []
    hub = rollout_hub.failed()
    (expected,) = blocked_texts(hub, builders.revocation(devices=(N3.id,)))
    why = "no valid health report shows that it failed"
    what = "`edgectl rollout abort web` rolls it back"
    assert expected == f"revision 2 stays on n1, n2: {why}; {what}"


def blocked_texts(hub: Hub, *documents: Document) -> list[str]:
    """Accept the documents, and return the event texts about blocked devices."""
    for each in documents:
        hub.take(each)
    before = dict(hub.state.evidence)
    decided = hub.decide()
    blocked = events.blocked_rollout_events(before, decided.evidence, decided.rollout_states)
    return [text for _, text in blocked]


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        ("pause", "revision 2 is paused: the operator paused it"),
        ("abort", "revision 2 is rolling back to revision 1: the operator aborted it"),
    ],
)
def test_pause_and_abort_emit_events(action: str, expected: str) -> None:
    hub = rollout_hub.rolling()
    control = builders.control(target=2, action=action)
    hub.run(2, N1)
    assert events_after(hub, lambda: hub.take(control)) == [expected]


def test_resume_emits_an_event() -> None:
    hub = rollout_hub.rolling()
    hub.take(builders.control(target=2))
    hub.decide()
    control = builders.control(version=2, target=2, action="resume")
    assert events_after(hub, lambda: hub.take(control)) == ["revision 2 resumed"]


def test_restart_emits_no_event() -> None:
    hub = rollout_hub.rolling()
    hub.state.rollout_states = {}
    assert events_after(hub, lambda: None) == []
