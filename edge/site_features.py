"""Decides whether a site can rely on recorded transitions: successors, revisions and receipts.

That needs all of its devices, because two majorities of the voters may share only one. Devices
always write their records. The site's failover plan says whether their neighbours do so too.

The mark is a reserved entry instead of a new field. So a device that joins with an older release,
or rolls back to one, can still read the plan. The mark then disappears, which stops no replica.

Voters order a successor after its predecessor whatever the plan says, so a hub cannot end that.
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
    """Return the plan, with the mark if all devices of its site report the feature."""
    if not plan.members or not are_transitions_supported(features_by_device):
        return plan
    first, *others = plan.members
    marked = replace(first, sealed=(TRANSITIONS_MARK, *first.sealed))
    return replace(plan, members=(marked, *others))


def has_transitions(plan: Plan | None) -> bool:
    return bool(plan and plan.members and TRANSITIONS_MARK in plan.members[0].sealed)
