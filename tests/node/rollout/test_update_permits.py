"""What a device may stop, and what it tells its site of it."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from edge.names import Slot
from edge.rollout.shapes import Limit, Rollout, Wave
from netmesh.view import MeshView, Peer, Roster, RosterEntry
from node.rollout import budget_messages
from node.rollout.budget_messages import BudgetReply, BudgetRequest, UpdateIntent
from node.rollout.update_permits import (
    GRANT_RETRY_DELAY,
    GRANT_TTL,
    LocalReplica,
    PermitInput,
    RevisionChange,
    UpdatePermits,
    needs_permit,
)
from tests.support import builders as a

ME, OTHER = "d-1", "d-2"
WEB, API = Slot("web/web.1"), Slot("web/api@n1")
KEY = budget_messages.gossip_key("web")
NOW = 1000.0
OLD, NEW = 1, 2
ROLLOUT = Rollout(strategy="rolling", waves=(Wave(share=10_000),))


def switches(**wants: int) -> UpdatePermits:
    """A device that started long ago."""
    return UpdatePermits(me=ME, name="n1", started_at=0.0)


def copy(version: int = OLD, serves: int | None = None, **fields: Any) -> LocalReplica:
    """A copy that is well."""
    well = version if serves is None else serves
    return LocalReplica(deployment="web", version=version, healthy_revision=well, **fields)


def around(
    copies: Mapping[Slot, LocalReplica],
    *others: str,
    said: Mapping[str, UpdateIntent] = {},
    rollout: Rollout | None = ROLLOUT,
    **fields: Any,
) -> PermitInput:
    """A site with these other devices, alive."""
    entries = {
        each: RosterEntry(device=each, name=f"n{each[2:]}", mesh="", sign="")
        for each in (ME, *others)
    }
    peers = {
        each: Peer(device=each, name=f"n{each[2:]}", state="alive", since=0.0) for each in others
    }
    rumours = {each: {KEY: budget_messages.encode_intent(intent)} for each, intent in said.items()}
    return PermitInput(
        replicas=copies,
        roster=Roster(site="s", members=entries),
        view=MeshView(at=NOW, peers=peers, gossip=rumours),
        rollouts={"web": rollout},
        **fields,
    )


def told(made: Mapping[str, bytes]) -> UpdateIntent | None:
    """What the device says of its replicas."""
    return budget_messages.decode_intent(made.get(KEY, b""))


def test_device_alone_may_switch_after_one_turn() -> None:
    """Nobody is there to ask."""
    machine = switches()
    assert machine.set_pending({WEB: NEW})
    assert not machine.set_pending({WEB: NEW})
    assert not machine.outcome.granted
    outcome = machine.step(around({WEB: copy()}), [], NOW)
    assert outcome.granted == {WEB: NEW}


def test_copies_of_one_device_are_stopped_one_after_the_other() -> None:
    """The second when the first is healthy at its new version."""
    machine = switches()
    machine.set_pending({WEB: NEW, API: NEW})
    first = machine.step(around({WEB: copy(), API: copy()}), [], NOW)
    assert first.granted == {API: NEW}
    machine.set_pending({WEB: NEW})
    for state in (copy(NEW, OLD), copy(NEW, 0)):
        turn = machine.step(around({WEB: copy(), API: state}), [], NOW + 1)
        assert turn.granted == {API: NEW}
        assert "not ready" in turn.waits[WEB]
    turn = machine.step(around({WEB: copy(), API: copy(NEW)}), [], NOW + 2)
    assert turn.granted == {WEB: NEW}


def test_grant_ends_when_the_device_went_back() -> None:
    """The old version is healthy: nothing is stopped any more."""
    machine = switches()
    machine.set_pending({WEB: NEW})
    machine.step(around({WEB: copy()}), [], NOW)
    machine.set_pending({})
    machine.step(around({WEB: copy(NEW, 0)}), [], NOW + 1)
    assert machine.step(around({WEB: copy(OLD, 0)}), [], NOW + 2).granted
    assert not machine.step(around({WEB: copy(OLD)}), [], NOW + 3).granted


def test_grant_that_is_not_used_is_given_back_and_not_asked_for_again_at_once() -> None:
    """Others wait for it."""
    machine = switches()
    machine.set_pending({WEB: NEW})
    seen = around({WEB: copy()})
    assert machine.step(seen, [], NOW).granted
    assert machine.step(seen, [], NOW + GRANT_TTL - 1).granted
    assert not machine.step(seen, [], NOW + GRANT_TTL).granted
    assert not machine.step(seen, [], NOW + GRANT_TTL + GRANT_RETRY_DELAY - 1).granted
    assert machine.step(seen, [], NOW + GRANT_TTL + GRANT_RETRY_DELAY).granted


def test_grant_for_a_version_that_was_overtaken_is_given_back_at_once() -> None:
    """The next one is asked for in the same turn."""
    machine = switches()
    machine.set_pending({WEB: NEW})
    machine.step(around({WEB: copy()}), [], NOW)
    machine.set_pending({WEB: NEW + 1})
    outcome = machine.step(around({WEB: copy()}), [], NOW + 1)
    assert outcome.granted == {WEB: NEW + 1}


def test_one_that_is_down_is_overtaken_at_once() -> None:
    """The version it was stopped for hangs; a newer one takes nothing more."""
    machine = switches()
    machine.set_pending({WEB: NEW})
    machine.step(around({WEB: copy()}), [], NOW)
    hangs = around({WEB: copy(NEW, serves=0)})
    machine.step(hangs, [], NOW + 1)
    machine.set_pending({WEB: NEW + 1})
    assert machine.step(hangs, [], NOW + 2).granted == {WEB: NEW + 1}
    well = around({WEB: copy(NEW)})
    assert told(machine.step(well, [], NOW + 3).intents) == UpdateIntent(fixed=1, down=1)


def test_copy_that_is_gone_needs_no_grant() -> None:
    """It moved, or its deployment ended."""
    machine = switches()
    machine.set_pending({WEB: NEW})
    machine.step(around({WEB: copy()}), [], NOW)
    assert not machine.step(around({}), [], NOW + 1).granted


def test_copy_that_never_gets_well_counts_for_one_deadline_only() -> None:
    """Whether it was granted or failed by itself."""
    short = replace_deadline(50.0)
    machine = switches()
    ill = around({WEB: copy(serves=0)}, OTHER, rollout=short)
    assert told(machine.step(ill, [], NOW).intents) == UpdateIntent(fixed=1, down=1)
    assert told(machine.step(ill, [], NOW + 49).intents) == UpdateIntent(fixed=1, down=1)
    assert told(machine.step(ill, [], NOW + 50).intents) == UpdateIntent(fixed=1)


def replace_deadline(seconds: float) -> Rollout:
    """A rollout that gives a device so long."""
    return Rollout(
        strategy="rolling", waves=ROLLOUT.waves, healthy_for=1.0, progress_deadline=seconds
    )


def test_neighbours_are_told_what_cannot_move() -> None:
    """What can move, the plan and claims say, also when we are gone."""
    machine = switches()
    copies = {WEB: copy(can_move=True), API: copy()}
    assert told(machine.step(around(copies, OTHER), [], NOW).intents) == UpdateIntent(fixed=1)


def test_nothing_is_told_where_no_rollout_asks_for_it() -> None:
    """Until a neighbour has one: it may have a newer document than we."""
    machine = switches()
    quiet = around({WEB: copy()}, OTHER, rollout=None)
    assert machine.step(quiet, [], NOW).intents == {}
    asked = around({WEB: copy()}, OTHER, rollout=None, said={OTHER: UpdateIntent(ticket=3)})
    assert told(machine.step(asked, [], NOW).intents) == UpdateIntent(fixed=1)


def test_question_is_answered_also_where_nothing_of_it_runs() -> None:
    """Or the asker would count us as missing."""
    machine = switches()
    seen = around({}, OTHER, said={OTHER: UpdateIntent(ticket=3)})
    for name in ("web", "never-heard-of"):
        asks = [(OTHER, BudgetRequest(name, 3, 1))]
        outcome = machine.step(seen, asks, NOW)
        assert outcome.messages == ((OTHER, BudgetReply(name, 3, 1, 0, 0)),)


def test_holders_of_movable_slots_count_though_they_say_nothing() -> None:
    """One that died before it told us anything is in the plan."""
    machine = switches()
    machine.set_pending({WEB: NEW})
    seen = around({WEB: copy()}, OTHER, owners={Slot("web/web.2"): OTHER})
    dead = Peer(device=OTHER, name="n2", state="dead", since=NOW - 10)
    seen = replace(seen, view=MeshView(at=NOW, peers={OTHER: dead}))
    outcome = machine.step(seen, [], NOW)
    assert outcome.waits == {WEB: "waiting for neighbours: n2 is unreachable"}
    elsewhere = replace(seen, owners={Slot("web/web.2"): "d-3"})
    assert machine.step(elsewhere, [], NOW + 1).granted


def test_limit_of_the_newest_rollout_counts() -> None:
    """Two at once where two may be unavailable."""
    two = Rollout(strategy="rolling", waves=ROLLOUT.waves, max_unavailable=Limit(count=2))
    machine = switches()
    machine.set_pending({WEB: NEW, API: NEW})
    seen = around({WEB: copy(), API: copy()}, rollout=two)
    machine.step(seen, [], NOW)
    assert machine.step(seen, [], NOW + 0.1).granted == {WEB: NEW, API: NEW}


SLOT = "web/web.1"
NEWEST = a.deployment(version=3, rollout=a.rollout(), fallback=2)


def change(new: int, old: int, **fields: Any) -> RevisionChange:
    """A slot that changes from one version to another."""
    held = a.place(SLOT, old) if old else None
    known = {"place": a.place(SLOT, new), "current": held, "newest": NEWEST}
    return RevisionChange(**{**known, **fields})


def test_what_stops_first_is_asked_for() -> None:
    """On the way forth and on the way back."""
    assert needs_permit(change(3, 2))
    assert needs_permit(change(2, 3))


def test_what_starts_first_is_asked_for_on_the_way_back_only() -> None:
    """Then the newer copy leaves before the older one starts."""
    assert not needs_permit(change(3, 2, starts_first=True))
    assert needs_permit(change(2, 3, starts_first=True))


def test_what_runs_beside_is_gone_back_to_without_a_gap() -> None:
    """Of two sets the old one never stopped."""
    assert not needs_permit(change(2, 3, is_running_as_blue=True))
    assert needs_permit(change(3, 2, is_running_as_blue=True))


def test_what_serves_nobody_is_not_asked_for() -> None:
    """A bad one, a new one, one that stays; and where no limit was signed."""
    plain = a.deployment(version=3)
    first = a.deployment(version=3, rollout=a.rollout(), fallback=0)
    assert not needs_permit(change(2, 3, has_failed=True))
    assert not needs_permit(change(3, 0))
    assert not needs_permit(change(3, 3))
    for newest in (None, plain, first):
        assert not needs_permit(change(3, 2, newest=newest))
