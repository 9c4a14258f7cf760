"""The disruption budget never exceeds its limit, and every device updates eventually."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from edge.rollout import waves
from edge.rollout.shapes import Limit
from netmesh.view import NEVER_TIMESTAMP
from node.rollout.budget_messages import (
    BudgetReply,
    BudgetRequest,
    UpdateIntent,
)
from node.rollout.disruption_budget import (
    BUDGET_PROMISE_TTL,
    BUDGET_REPLY_TTL,
    MAX_REQUEST_INTERVAL,
    SILENT_PEER_GRACE_PERIOD,
    STARTUP_GRACE_PERIOD,
    BudgetInput,
    BudgetPeer,
    DisruptionBudget,
)

NOW = 1000.0
LATE, MID, FIRST = sorted(("n1", "n2", "n3"), key=lambda name: waves.lot("web", name), reverse=True)
"""Sorted by priority, lowest first."""
IDLE = UpdateIntent(fixed=1)


def new_budget(name: str = MID, started_at: float = 0.0) -> DisruptionBudget:
    """Return one device's state machine, by default long after its start."""
    return DisruptionBudget(deployment="web", name=name, started_at=started_at)


def peer(name: str, **fields: Any) -> BudgetPeer:
    """Return another device with one healthy replica."""
    return BudgetPeer(device=f"d-{name}", name=name, **{"intent": IDLE, **fields})


def budget_input(*others: BudgetPeer, **fields: Any) -> BudgetInput:
    """Return the input of a device whose one replica is ready to update."""
    site_input = {each.device: each for each in others}
    return BudgetInput(**{"wants_update": True, "fixed": 1, "others": site_input, **fields})


def waiting(ticket: int, **fields: Any) -> UpdateIntent:
    return replace(IDLE, ticket=ticket, **fields)


def replies_to(
    messages: tuple[tuple[str, Any], ...], taken: Mapping[str, int] = {}
) -> list[tuple[str, BudgetReply]]:
    """Return the peers' replies; by default none of their replicas is down."""
    return [
        (device, BudgetReply("web", m.ticket, m.round, 1, taken.get(device, 0)))
        for device, m in messages
        if isinstance(m, BudgetRequest)
    ]


def test_lone_device_updates_without_asking() -> None:
    decision = new_budget().step(budget_input(), [], NOW)
    assert decision.is_granted
    assert decision.messages == ()
    assert decision.intent == UpdateIntent(fixed=1, down=1)


def test_lone_device_updates_one_replica_at_a_time() -> None:
    decision = new_budget().step(budget_input(replicas=2, down=1), [], NOW)
    assert not decision.is_granted
    assert "1 other replicas on this device are not ready" in decision.waits


def test_update_is_granted_once_all_peers_reply() -> None:
    budget, inputs = new_budget(), budget_input(peer("n8"), peer("n9"))
    first = budget.step(inputs, [], NOW)
    assert first.waits == "waiting for neighbours: requesting permission to update"
    assert [device for device, _ in first.messages] == ["d-n8", "d-n9"]
    (one, two) = replies_to(first.messages)
    second = budget.step(inputs, [one], NOW + 0.01)
    assert second.waits == first.waits
    assert budget.step(inputs, [two], NOW + 0.02).is_granted


def test_a_peer_that_stays_silent_is_named() -> None:
    budget = new_budget()
    inputs = budget_input(peer("n9"))
    budget.step(inputs, [], NOW)
    assert "n9" in budget.step(inputs, [], NOW + SILENT_PEER_GRACE_PERIOD).waits


def test_replies_include_replicas_that_are_down_here() -> None:
    budget, inputs = new_budget(), budget_input(peer(FIRST, intent=waiting(7)), peer("n9"))
    decision = budget.step(inputs, [], NOW)
    assert decision.intent.ticket > 0
    assert decision.messages == (), "it is not our turn: nobody need be asked"
    later = budget_input(down=1, wants_update=False, others=inputs.others, replicas=2)
    reply = budget.step(later, [(f"d-{FIRST}", BudgetRequest("web", 7, 3))], NOW)
    assert reply.messages == ((f"d-{FIRST}", BudgetReply("web", 7, 3, 2, 1)),)


def test_unhealthy_peer_blocks_the_update() -> None:
    budget, inputs = new_budget(), budget_input(peer("n9"))
    first = budget.step(inputs, [], NOW)
    replies = replies_to(first.messages, {"d-n9": 1})
    decision = budget.step(inputs, replies, NOW + 0.01)
    assert decision.waits == "waiting for neighbours: n9 is not ready"


def test_percentage_limit_allows_more_in_a_large_site() -> None:
    """Of eight replicas a quarter is two."""
    budget, quarter = new_budget(), Limit(share=2500)
    inputs = budget_input(*(peer(f"n{each}") for each in range(10, 17)), limit=quarter)
    first = budget.step(inputs, [], NOW)
    replies = replies_to(first.messages, {"d-n10": 1})
    assert budget.step(inputs, replies, NOW + 0.01).is_granted


def test_group_by_site_allows_one_at_a_time() -> None:
    budget = new_budget()
    inputs = budget_input(peer("n9"), limit=Limit(count=5), is_one_per_site=True)
    first = budget.step(inputs, [], NOW)
    replies = replies_to(first.messages, {"d-n9": 1})
    assert not budget.step(inputs, replies, NOW + 0.01).is_granted


def test_unreachable_peer_counts_as_down_until_the_timeout() -> None:
    gone = peer("n9", is_reachable=False, since=NOW - 100.0)
    decision = new_budget().step(budget_input(gone), [], NOW)
    assert decision.waits == "waiting for neighbours: n9 is unreachable"
    assert new_budget().step(budget_input(gone, timeout=90.0), [], NOW).is_granted


def test_unseen_peer_counts_during_startup_or_if_planned() -> None:
    unseen = peer("n9", is_reachable=False, since=NEVER_TIMESTAMP, intent=None)
    young = new_budget(started_at=NOW - STARTUP_GRACE_PERIOD + 1)
    assert not young.step(budget_input(unseen), [], NOW).is_granted
    assert new_budget().step(budget_input(unseen), [], NOW).is_granted
    planned = replace(unseen, movable_replicas=1)
    assert not new_budget(started_at=NOW - 20).step(budget_input(planned), [], NOW).is_granted


def test_silent_peer_eventually_stops_blocking() -> None:
    for quiet, within in ((peer("n9", intent=None), SILENT_PEER_GRACE_PERIOD), (peer("n9"), 60.0)):
        budget, inputs = new_budget(), budget_input(quiet, timeout=60.0)
        now = NOW
        while not budget.step(inputs, [], now).is_granted:
            now += 0.5
        assert within <= now - NOW <= within + MAX_REQUEST_INTERVAL


def test_device_waits_without_asking_behind_a_higher_priority_peer() -> None:
    decision = new_budget().step(budget_input(peer(FIRST, intent=waiting(7))), [], NOW)
    assert decision.messages == ()
    assert decision.waits == f"waiting for neighbours: {FIRST} goes first"
    behind = new_budget().step(budget_input(peer(LATE, intent=waiting(7))), [], NOW)
    assert behind.messages


def test_lower_priority_peer_gets_no_reply() -> None:
    late = peer(LATE, intent=waiting(7))
    decision = new_budget().step(
        budget_input(late), [(late.device, BudgetRequest("web", 7, 1))], NOW
    )
    assert not any(isinstance(m, BudgetReply) for _, m in decision.messages)


def test_yielding_to_a_peer_invalidates_its_earlier_reply() -> None:
    """Otherwise both devices could stop a replica."""
    budget, first, third = new_budget(), peer(FIRST), peer("n9")
    asks = budget.step(budget_input(first, third), [], NOW).messages
    promised, slow = replies_to(asks)
    budget.step(budget_input(first, third), [promised], NOW + 0.1)
    wants = replace(first, intent=waiting(7))
    site_input = budget_input(wants, third)
    budget.step(site_input, [(first.device, BudgetRequest("web", 7, 1))], NOW + 0.2)
    decision = budget.step(site_input, [slow, promised], NOW + 0.3)
    assert not decision.is_granted


def test_promise_blocks_further_stops() -> None:
    budget, late, third = new_budget(), peer(LATE, intent=waiting(7)), peer("n9")
    two = Limit(count=2)
    idle = budget_input(late, third, wants_update=False)
    budget.step(idle, [(late.device, BudgetRequest("web", 7, 1))], NOW)
    site_input = budget_input(late, third, limit=two)
    asks = budget.step(site_input, [], NOW + 0.1).messages
    (gave_way, fine) = replies_to(asks)
    decision = budget.step(site_input, [fine], NOW + 0.2)
    assert decision.waits == f"waiting for neighbours: {LATE} goes first"
    assert budget.step(site_input, [gave_way], NOW + 0.3).is_granted


def test_promise_ends_with_the_peers_intent() -> None:
    budget, late, third = new_budget(), peer(LATE, intent=waiting(7)), peer("n9")
    idle = budget_input(late, third, wants_update=False)
    budget.step(idle, [(late.device, BudgetRequest("web", 7, 1))], NOW)
    gone_on = replace(late, intent=replace(IDLE, down=1))
    site_input = budget_input(gone_on, third, limit=Limit(count=2))
    asks = budget.step(site_input, [], NOW + 0.1).messages
    replies = replies_to(asks, {late.device: 1})
    assert budget.step(site_input, replies, NOW + 0.2).is_granted


def test_promise_holds_until_expiry_if_the_intent_is_missing() -> None:
    """A restarted mesh has not received any gossip yet."""
    budget, late = new_budget(), peer(LATE, intent=waiting(7))
    idle = budget_input(late, wants_update=False)
    budget.step(idle, [(late.device, BudgetRequest("web", 7, 1))], NOW)
    site_input = budget_input(replace(late, intent=None), limit=Limit(count=2))
    assert not budget.step(site_input, [], NOW + BUDGET_PROMISE_TTL - 0.01).is_granted
    assert budget.step(site_input, [], NOW + BUDGET_PROMISE_TTL).is_granted


def test_promise_outlasts_the_reply() -> None:
    """A reply's validity counts from the request, a promise's from the reply."""
    assert BUDGET_PROMISE_TTL > BUDGET_REPLY_TTL
    budget, site_input = new_budget(), budget_input(peer("n8"), peer("n9"))
    asks = budget.step(site_input, [], NOW).messages
    one, two = replies_to(asks)
    budget.step(site_input, [one], NOW + 0.1)
    assert not budget.step(site_input, [two], NOW + BUDGET_REPLY_TTL).is_granted


def test_no_promise_without_a_matching_intent() -> None:
    ask = BudgetRequest("web", 7, 1)
    for intent in (None, IDLE, waiting(8)):
        sender = peer("n9", intent=intent)
        decision = new_budget().step(
            budget_input(sender, wants_update=False), [(sender.device, ask)], NOW
        )
        assert decision.messages == ()
    decision = new_budget().step(budget_input(wants_update=False), [("d-stranger", ask)], NOW)
    assert decision.messages == ()


def test_replies_to_an_earlier_ticket_are_ignored() -> None:
    budget, site_input = new_budget(), budget_input(peer("n9"))
    replies = replies_to(budget.step(site_input, [], NOW).messages)
    budget.step(replace(site_input, wants_update=False), [], NOW + 0.1)
    assert not budget.step(site_input, replies, NOW + 0.2).is_granted


def test_restarted_device_waits_for_forgotten_promises_to_expire() -> None:
    budget, site_input = new_budget(started_at=NOW), budget_input(peer("n9"))
    replies = replies_to(budget.step(site_input, [], NOW + 1.0).messages)
    decision = budget.step(site_input, replies, NOW + 1.1)
    assert decision.waits == "waiting for neighbours: the daemon has just started"
    assert decision.wake_at is not None
    assert decision.wake_at <= NOW + BUDGET_PROMISE_TTL


def test_unhealthy_replicas_do_not_block_each_other() -> None:
    """Otherwise the revision that fixes them could never be deployed."""
    budget, site_input = (
        new_budget(),
        budget_input(peer("n9", intent=UpdateIntent(fixed=1, down=1))),
    )
    assert not budget.step(site_input, [], NOW).is_granted
    assert budget.step(replace(site_input, is_down=True), [], NOW + 1).is_granted


def test_replica_that_is_already_down_counts_once() -> None:
    budget, site_input = new_budget(), budget_input(peer("n9"), is_down=True)
    decision = budget.step(site_input, [], NOW)
    assert decision.intent.down == 1
    assert budget.step(site_input, replies_to(decision.messages), NOW + 0.1).is_granted


def test_peer_stuck_ahead_is_eventually_ignored() -> None:
    budget = new_budget()
    site_input = budget_input(peer(FIRST, intent=waiting(7)), timeout=50.0)
    budget.step(site_input, [], NOW)
    now = NOW + 99.0
    assert budget.step(site_input, [], now).messages == ()
    assert budget.step(site_input, [], NOW + 100.0).messages != ()
    assert budget.step(site_input, [], NOW + 151.0).is_granted


def test_budget_is_not_idle_while_a_promise_holds() -> None:
    budget, late = new_budget(), peer(LATE, intent=waiting(7))
    budget.step(
        budget_input(late, wants_update=False),
        [(late.device, BudgetRequest("web", 7, 1))],
        NOW,
    )
    assert not budget.has_no_pending_permits(NOW + 1)
    assert budget.has_no_pending_permits(NOW + BUDGET_PROMISE_TTL)
