"""Decides whether all devices of a site support recorded transitions.

Those are the records of renames, of each replica's revision, and of data handovers. All devices
must support them, because two majorities of the voters may share only one. Devices always write
their records. A mark in the site's failover plan says whether their neighbours do so too.

The mark is a reserved entry instead of a new field. So a device that joins with an older release,
or rolls back to one, can still read the plan. The mark then disappears, which stops no replica.

Voters order a renamed replica after its old name whatever the plan says, so a hub cannot turn that
off.
"""

from collections.abc import Container, Iterable

from msgspec.structs import replace

from edge.documents import Plan

TRANSITIONS_FEATURE = "transitions"
"""A device omits this feature during the trial of an upgrade, because it may still roll back."""
TRANSITIONS_MARK = f"-/{TRANSITIONS_FEATURE}"
"""An entry of the first `SiteMember.sealed`. No deployment can have a secret of this name."""


def are_transitions_supported(features_by_device: Iterable[Container[str]]) -> bool:
    return all(TRANSITIONS_FEATURE in features for features in features_by_device)


def mark_plan(plan: Plan, features_by_device: Iterable[Container[str]]) -> Plan:
    """Return a failover plan, marked if all its site's devices support recorded transitions."""
    if not plan.members or not are_transitions_supported(features_by_device):
        return plan
    first, *others = plan.members
    marked = replace(first, sealed=(TRANSITIONS_MARK, *first.sealed))
    return replace(plan, members=(marked, *others))


def has_transitions(plan: Plan | None) -> bool:
    return bool(plan and plan.members and TRANSITIONS_MARK in plan.members[0].sealed)
