"""What operators signed for a device, and what goes beyond it."""

import pytest

from edge.model import ReplicaPlace
from node.rollout import limits
from node.rollout.limits import DeviceStatus, SignedLimits
from tests.support import builders as a

HERE = DeviceStatus(name="n1", site="home", labels={"role": "sensor"})
WEB = a.deployment("web", workloads=(a.workload("web", replicas=3),))


def test_a_place_is_within_the_limits_of_its_own_version():
    """Its document must be here, and allow it."""
    old, newest = a.place("web/web.1"), {"web": a.deployment("web", 2)}

    def is_allowed(revisions):
        law = SignedLimits(deployments=newest, device=HERE, revisions=revisions)
        return limits.check_limits(old, law) is None

    assert is_allowed({("web", 1): WEB})
    assert not is_allowed({})
    gpu = a.workload("web", replicas=3, require={"gpu": "yes"})
    assert not is_allowed({("web", 1): a.deployment(workloads=(gpu,))})


@pytest.mark.parametrize(
    ("slot", "problem"),
    [
        ("web/web.3", ""),
        ("web/web.4", "the operator signed 3 replicas"),
        ("web/web@n1", "the operator signed 3 replicas"),
        ("web/db.1", "the slot belongs to another workload"),
    ],
)
def test_a_slot_is_one_that_was_signed(slot, problem):
    """The refusal says which limit it was."""
    place = ReplicaPlace(slot=slot, deployment="web", workload="web", version=1)
    law = SignedLimits(deployments={"web": WEB}, device=HERE, revisions={})
    found = limits.check_limits(place, law)
    assert (found.problem.partition(": ")[2] if found else "") == problem


@pytest.mark.parametrize(
    ("slot", "problem"),
    [
        ("web/web~home", ""),
        ("web/web~shop", "the slot belongs to another site"),
        ("web/web.1", "the operator signed one for each site"),
    ],
)
def test_a_device_has_only_the_slot_of_its_own_site(slot, problem):
    """A hub cannot put another site's work here."""
    web = a.deployment("web", workloads=(a.workload("web", every="site"),))
    place = ReplicaPlace(slot=slot, deployment="web", workload="web", version=1)
    law = SignedLimits(deployments={"web": web}, device=HERE, revisions={})
    found = limits.check_limits(place, law)
    assert (found.problem.partition(": ")[2] if found else "") == problem


def test_what_may_not_be_without_another_goes_with_it():
    """Its device lost the label that the other one needs."""
    both = (a.workload("db", require={"disk": "ssd"}), a.workload("web"))
    for together, said in ((True, "db: needs label disk=ssd"), (False, "")):
        shop = a.deployment("shop", workloads=both, together=together)
        law = SignedLimits(deployments={"shop": shop}, device=HERE, revisions={})
        found = limits.check_limits(a.place("shop/web.1"), law)
        assert (found.problem.partition(": ")[2] if found else "") == said
