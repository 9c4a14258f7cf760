"""Which version runs instead of a bad one, and which beside a newer one."""

from edge.model import Failure
from node.rollout import failures, rollback
from node.rollout.bake_time import BakeState, BakeTracker
from node.rollout.blue_green import BlueReplica
from node.rollout.limits import DeviceStatus, SignedLimits
from node.rollout.rollback import RollbackPolicy
from tests.support import builders as a

SLOT = "web/web.1"
PLACE = a.place(SLOT, 3)


def failed(slot: str, version: int) -> dict[str, Failure]:
    """A version that failed its trial in this slot."""
    failure = Failure(slot=slot, deployment="web", version=version)
    return {failures.failure_key(slot, version): failure}


def known(book: BakeState, **revisions: int) -> RollbackPolicy:
    """A device that holds these versions, each with what it goes back to."""
    held = {
        ("web", int(name[1:])): a.deployment(
            "web", int(name[1:]), fallback=back, rollout=a.rollout()
        )
        for name, back in revisions.items()
    }
    newest = {"web": held["web", 3]}
    here = DeviceStatus(name="n1", site="home", labels={})
    law = SignedLimits(deployments=newest, device=here, revisions=held)
    return RollbackPolicy(bake=BakeTracker(state=book), controls={}, limits=law)


def settled(book: BakeState, **revisions: int) -> int:
    """The version that runs in a slot that was given version 3."""
    return known(book, **revisions).apply({SLOT: PLACE}, {})[SLOT].version


def test_a_bad_version_gives_way_to_the_one_that_was_signed_for_it():
    """Or to what ran before, when that one is not here."""
    bad = BakeState(bad=failed(SLOT, 3))
    assert settled(BakeState(), v3=2, v2=1) == 3
    assert settled(bad, v3=2, v2=1) == 2
    assert settled(BakeState(bad=failed(SLOT, 3), before={SLOT: 1}), v3=2, v1=0) == 1


def test_without_a_way_back_the_bad_one_stays():
    """It may recover; nothing else was signed."""
    assert settled(BakeState(bad=failed(SLOT, 3)), v3=0) == 3


def test_the_older_set_is_kept_beside_the_version_it_belongs_to():
    """Another version has another one."""
    book = BakeState(elders={SLOT: BlueReplica(version=2, beside=3)}, before={SLOT: 1})
    kept = rollback.rollback_targets({SLOT: PLACE}, book)
    assert [each.version for each in kept] == [1, 2]
    assert rollback.blue_slots({SLOT: a.place(SLOT, 4)}, book) == ()
