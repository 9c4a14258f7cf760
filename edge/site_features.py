"""Decides whether all devices of a site support the ``transitions`` feature.

With that feature, devices record renames, each replica's revision, and handovers of data. A device
always writes these records, but relies on them only if all devices of its site do. A majority is
not enough, because two majorities of the voters may have only one device in common.

The hub marks the site's failover plan when all devices support the feature. The mark is a reserved
entry instead of a new field, so that a device with an older release can still read the plan. If
such a device appears, the mark is removed, which stops no replica.

One rule does not depend on the mark, so a hub cannot turn it off: voters make a renamed replica
wait for the lease of its old name.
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
    """Return a site's failover plan, with `TRANSITIONS_MARK` added if its devices are new enough.

    ``features_by_device`` has the feature list of each device at the site, and all must include
    ``transitions``. The mark lets them rely on each other's records of renames and handovers.
    """
    if not plan.members or not are_transitions_supported(features_by_device):
        return plan
    first, *others = plan.members
    marked = replace(first, sealed=(TRANSITIONS_MARK, *first.sealed))
    return replace(plan, members=(marked, *others))


def has_transitions(plan: Plan | None) -> bool:
    return bool(plan and plan.members and TRANSITIONS_MARK in plan.members[0].sealed)
