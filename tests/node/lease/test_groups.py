"""The leases that a group of replicas needs."""

import pytest

from node.lease.groups import LeaseGroup

MEMBERS = ("shop/db.1", "shop/web.1")


@pytest.mark.parametrize("running", [(), MEMBERS])
def test_a_group_needs_the_lease_of_every_member(running):
    group = LeaseGroup(required=MEMBERS, running=frozenset(running))
    assert group.is_leased(set(MEMBERS))
    assert not any(group.is_leased({each}) for each in MEMBERS)
