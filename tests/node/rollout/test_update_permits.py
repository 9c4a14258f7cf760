"""Update permits for local replicas, and the intents gossiped about them."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from edge.names import Slot
from edge.rollout.shapes import Limit, Rollout, Wave
from netmesh.view import MeshView, Peer, SiteMemberEntry, SiteMemberList
from node.rollout import budget_messages
from node.rollout.budget_messages import (
    BudgetReply,
    BudgetRequest,
    UpdateIntent,
)
from node.rollout.update_permits import (
    PERMIT_RETRY_DELAY,
    UNUSED_PERMIT_TTL,
    LocalReplica,
    RevisionChange,
    UpdatePermitInput,
    UpdatePermits,
    needs_update_permit,
)
from tests.support import builders as a

ME, OTHER = "d-1", "d-2"
WEB, API = Slot("web/web.1"), Slot("web/api@n1")
KEY = budget_messages.gossip_key("web")
NOW = 1000.0
OLD, NEW = 1, 2
ROLLOUT = Rollout(strategy="rolling", waves=(Wave(share=10_000),))


def new_permits(**wants: int) -> UpdatePermits:
    return UpdatePermits(me=ME, name="n1", started_at=0.0)


def replica(version: int = OLD, serves: int | None = None, **fields: Any) -> LocalReplica:
    healthy = version if serves is None else serves
    return LocalReplica(deployment="web", version=version, healthy_revision=healthy, **fields)


def permit_input(
    replicas: Mapping[Slot, LocalReplica],
    *others: str,
    intents: Mapping[str, UpdateIntent] = {},
    rollout: Rollout | None = ROLLOUT,
    **fields: Any,
) -> UpdatePermitInput:
    """Return the input for a site with these other devices, all alive."""
    entries = {
        each: SiteMemberEntry(device=each, name=f"n{each[2:]}", mesh="", sign="")
        for each in (ME, *others)
    }
    peers = {
        each: Peer(device=each, name=f"n{each[2:]}", state="alive", since=0.0) for each in others
    }
    gossip = {
        each: {KEY: budget_messages.encode_update_intent(intent)}
        for each, intent in intents.items()
    }
    return UpdatePermitInput(
        replicas=replicas,
        roster=SiteMemberList(site="s", members=entries),
        view=MeshView(at=NOW, peers=peers, gossip=gossip),
        rollouts={"web": rollout},
        **fields,
    )


def own_intent(made: Mapping[str, bytes]) -> UpdateIntent | None:
    return budget_messages.decode_update_intent(made.get(KEY, b""))


def test_lone_device_is_granted_in_one_step() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    assert not permits.outcome.granted
    outcome = permits.step(permit_input({WEB: replica()}), [], NOW)
    assert outcome.granted == {WEB: NEW}


def test_local_replicas_update_one_at_a_time() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW, API: NEW})
    first = permits.step(permit_input({WEB: replica(), API: replica()}), [], NOW)
    assert first.granted == {API: NEW}
    permits.set_pending_updates({WEB: NEW})
    for state in (replica(NEW, OLD), replica(NEW, 0)):
        step = permits.step(permit_input({WEB: replica(), API: state}), [], NOW + 1)
        assert step.granted == {API: NEW}
        assert "not ready" in step.waits[WEB]
    step = permits.step(permit_input({WEB: replica(), API: replica(NEW)}), [], NOW + 2)
    assert step.granted == {WEB: NEW}


def test_grant_ends_once_a_rollback_is_healthy() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    permits.step(permit_input({WEB: replica()}), [], NOW)
    permits.set_pending_updates({})
    permits.step(permit_input({WEB: replica(NEW, 0)}), [], NOW + 1)
    assert permits.step(permit_input({WEB: replica(OLD, 0)}), [], NOW + 2).granted
    assert not permits.step(permit_input({WEB: replica(OLD)}), [], NOW + 3).granted


def test_unused_grant_is_released_and_retried_later() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    inputs = permit_input({WEB: replica()})
    assert permits.step(inputs, [], NOW).granted
    assert permits.step(inputs, [], NOW + UNUSED_PERMIT_TTL - 1).granted
    assert not permits.step(inputs, [], NOW + UNUSED_PERMIT_TTL).granted
    assert not permits.step(inputs, [], NOW + UNUSED_PERMIT_TTL + PERMIT_RETRY_DELAY - 1).granted
    assert permits.step(inputs, [], NOW + UNUSED_PERMIT_TTL + PERMIT_RETRY_DELAY).granted


def test_grant_follows_a_superseding_revision() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    permits.step(permit_input({WEB: replica()}), [], NOW)
    permits.set_pending_updates({WEB: NEW + 1})
    outcome = permits.step(permit_input({WEB: replica()}), [], NOW + 1)
    assert outcome.granted == {WEB: NEW + 1}


def test_replica_that_is_down_gets_a_newer_revision_without_waiting() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    permits.step(permit_input({WEB: replica()}), [], NOW)
    hangs = permit_input({WEB: replica(NEW, serves=0)})
    permits.step(hangs, [], NOW + 1)
    permits.set_pending_updates({WEB: NEW + 1})
    assert permits.step(hangs, [], NOW + 2).granted == {WEB: NEW + 1}
    healthy = permit_input({WEB: replica(NEW)})
    assert own_intent(permits.step(healthy, [], NOW + 3).intents) == UpdateIntent(fixed=1, down=1)


def test_grant_of_a_removed_replica_is_released() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    permits.step(permit_input({WEB: replica()}), [], NOW)
    assert not permits.step(permit_input({}), [], NOW + 1).granted


def test_unhealthy_replica_counts_as_down_until_the_deadline() -> None:
    short = replace_deadline(50.0)
    permits = new_permits()
    unhealthy = permit_input({WEB: replica(serves=0)}, OTHER, rollout=short)
    assert own_intent(permits.step(unhealthy, [], NOW).intents) == UpdateIntent(fixed=1, down=1)
    assert own_intent(permits.step(unhealthy, [], NOW + 49).intents) == UpdateIntent(
        fixed=1, down=1
    )
    assert own_intent(permits.step(unhealthy, [], NOW + 50).intents) == UpdateIntent(fixed=1)


def replace_deadline(seconds: float) -> Rollout:
    return Rollout(
        strategy="rolling", waves=ROLLOUT.waves, healthy_for=1.0, progress_deadline=seconds
    )


def test_intent_counts_only_replicas_that_cannot_move() -> None:
    """Peers learn of movable ones from the site plan and claims."""
    permits = new_permits()
    replicas = {WEB: replica(can_move=True), API: replica()}
    assert own_intent(permits.step(permit_input(replicas, OTHER), [], NOW).intents) == UpdateIntent(
        fixed=1
    )


def test_no_intent_without_a_rollout_unless_a_peer_has_one() -> None:
    """The peer may have a newer revision."""
    permits = new_permits()
    quiet = permit_input({WEB: replica()}, OTHER, rollout=None)
    assert permits.step(quiet, [], NOW).intents == {}
    asked = permit_input(
        {WEB: replica()}, OTHER, rollout=None, intents={OTHER: UpdateIntent(ticket=3)}
    )
    assert own_intent(permits.step(asked, [], NOW).intents) == UpdateIntent(fixed=1)


def test_request_about_an_absent_deployment_is_answered() -> None:
    """Otherwise the peer would count this device as down."""
    permits = new_permits()
    inputs = permit_input({}, OTHER, intents={OTHER: UpdateIntent(ticket=3)})
    for name in ("web", "never-heard-of"):
        asks = [(OTHER, BudgetRequest(name, 3, 1))]
        outcome = permits.step(inputs, asks, NOW)
        assert outcome.messages == ((OTHER, BudgetReply(name, 3, 1, 0, 0)),)


def test_dead_owner_of_a_movable_slot_blocks_updates() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    inputs = permit_input({WEB: replica()}, OTHER, owners={Slot("web/web.2"): OTHER})
    dead = Peer(device=OTHER, name="n2", state="dead", since=NOW - 10)
    inputs = replace(inputs, view=MeshView(at=NOW, peers={OTHER: dead}))
    outcome = permits.step(inputs, [], NOW)
    assert outcome.waits == {WEB: "waiting for neighbours: n2 is unreachable"}
    elsewhere = replace(inputs, owners={Slot("web/web.2"): "d-3"})
    assert permits.step(elsewhere, [], NOW + 1).granted


def test_max_unavailable_comes_from_the_rollout() -> None:
    two = Rollout(strategy="rolling", waves=ROLLOUT.waves, max_unavailable=Limit(count=2))
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW, API: NEW})
    inputs = permit_input({WEB: replica(), API: replica()}, rollout=two)
    permits.step(inputs, [], NOW)
    assert permits.step(inputs, [], NOW + 0.1).granted == {WEB: NEW, API: NEW}


SLOT = "web/web.1"
NEWEST = a.deployment(version=3, rollout=a.rollout(), fallback=2)


def change(new: int, old: int, **fields: Any) -> RevisionChange:
    current = a.place(SLOT, old) if old else None
    known = {"place": a.place(SLOT, new), "current": current, "newest": NEWEST}
    return RevisionChange(**{**known, **fields})


def test_stop_first_update_and_rollback_need_a_permit() -> None:
    assert needs_update_permit(change(3, 2))
    assert needs_update_permit(change(2, 3))


def test_start_first_needs_a_permit_only_for_a_rollback() -> None:
    assert not needs_update_permit(change(3, 2, starts_first=True))
    assert needs_update_permit(change(2, 3, starts_first=True))


def test_rollback_to_a_running_blue_needs_no_permit() -> None:
    assert not needs_update_permit(change(2, 3, is_running_as_blue=True))
    assert needs_update_permit(change(3, 2, is_running_as_blue=True))


def test_failed_new_unchanged_and_unlimited_slots_need_no_permit() -> None:
    plain = a.deployment(version=3)
    first = a.deployment(version=3, rollout=a.rollout(), fallback=0)
    assert not needs_update_permit(change(2, 3, has_failed=True))
    assert not needs_update_permit(change(3, 0))
    assert not needs_update_permit(change(3, 3))
    for newest in (None, plain, first):
        assert not needs_update_permit(change(3, 2, newest=newest))


def test_replica_that_cannot_start_is_updated_before_a_healthy_one() -> None:
    permits = new_permits()
    permits.set_pending_updates({API: NEW, WEB: NEW})
    inputs = permit_input({API: replica(), WEB: replica(serves=0)})
    assert permits.step(inputs, [], NOW).granted == {WEB: NEW}


def test_stopped_replica_blocks_no_update_here_or_on_a_neighbour() -> None:
    permits = new_permits()
    replicas = {API: replica(serves=0, is_stopped=True), WEB: replica()}
    assert own_intent(permits.step(permit_input(replicas), [], NOW).intents).down == 0
    permits.set_pending_updates({WEB: NEW})
    assert permits.step(permit_input(replicas), [], NOW + 1).granted == {WEB: NEW}


def test_grant_ends_when_an_operator_stops_the_replica() -> None:
    permits = new_permits()
    permits.set_pending_updates({WEB: NEW})
    assert permits.step(permit_input({WEB: replica()}), [], NOW).granted
    permits.set_pending_updates({})
    stopped = permit_input({WEB: replica(NEW, serves=0, is_stopped=True)})
    assert not permits.step(stopped, [], NOW + 1).granted
