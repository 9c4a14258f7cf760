"""What a device runs, decided from data alone."""

from msgspec.structs import replace

from edge.documents import Deployment
from node.desired.decide import DesiredState, DesiredStateInput, SiteDecision, decide
from node.rollout.bake_time import BakeTracker
from node.rollout.limits import DeviceStatus, SignedLimits, SlotOwnership
from node.rollout.rollback import RollbackPolicy
from tests.support import builders as a

SLOT = "web/web.1"
HERE = DeviceStatus(name="n1", site="home", labels={})
SHAPE = a.workload(failover="available")
OLD = a.deployment(workloads=(SHAPE,))
NEW = a.deployment("web", 2, workloads=(SHAPE,), rollout=a.rollout(order="stop-first"), fallback=1)
HELD = {SLOT: a.place(SLOT)}
GIVEN = a.assignment(a.Device("n1"), replicas=(a.place(SLOT, 2),))


def decided(newest: Deployment = NEW, **changes: object) -> DesiredState:
    """The decision of a device that runs version 1 and is given the newest."""
    site = changes.setdefault("site", SiteDecision())
    assert isinstance(site, SiteDecision)
    law = SignedLimits(
        deployments={"web": newest} if newest else {},
        device=replace(HERE, ownership=site.ownership),
        revisions={("web", 1): OLD, ("web", 2): NEW},
    )
    fallbacks = RollbackPolicy(bake=BakeTracker(), controls={}, limits=law)
    parts = {"places": HELD, "unreadable": {}, "assignment": GIVEN}
    return decide(DesiredStateInput(rollback_policy=fallbacks, **{**parts, **changes}))


def test_a_copy_runs_on_until_the_site_lets_it_be_stopped():
    """It is said which one waits, and for what."""
    waits = decided()
    assert waits.places == HELD
    assert waits.awaiting_permit == waits.disruptive_updates == {SLOT: a.place(SLOT, 2)}
    goes = decided(site=SiteDecision(permits=frozenset({(SLOT, 2)})))
    assert (goes.places, goes.awaiting_permit) == (goes.disruptive_updates, {})


def test_a_permit_is_for_one_version():
    """A newer one asks anew."""
    found = decided(site=SiteDecision(permits=frozenset({(SLOT, 3)})))
    assert found.places == HELD


def test_what_the_site_gave_is_given_up_at_an_operators_word():
    """The site hears of it, or it would take the slot again."""
    site = SiteDecision(ownership=SlotOwnership(ours={SLOT: 3}))
    assert decided(site=site).given_up == frozenset()
    ended = decided(newest=None, site=site)
    assert (ended.places, ended.given_up) == ({}, {SLOT})


def test_what_cannot_be_read_runs_on():
    """A damaged document ends nothing."""
    lost = {"db/db.1": a.place("db/db.1")}
    assert decided(unreadable=lost).places == {**lost, **HELD}


def test_a_slot_that_is_anothers_leaves():
    """With everything the site settled."""
    site = SiteDecision(ownership=SlotOwnership(others=frozenset({SLOT})))
    assert decided(site=site).places == {}
