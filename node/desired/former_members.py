"""Keeps a takeover from bringing back a replica that a lower count has taken out of its group."""

from node.desired import assigned
from node.desired.inputs import DesiredStateInput
from node.desired.resolved import ResolvedReplica


def is_former_member(replica: ResolvedReplica, inputs: DesiredStateInput) -> bool:
    """Return whether an update has removed a replica from its ``together`` group here.

    A takeover must leave such a replica out. Otherwise the device would take it over, find that it
    does not belong here, and give up the whole group. Every later takeover would do the same.
    """
    rules = inputs.rollback_policy.limits
    place = replica.chosen.place
    signed = replica.chosen.deployment
    if signed is None or not signed.together or place.slot in rules.device.planned:
        return False
    if place.version == (replica.newest or signed).fallback:
        return False  # it runs until the rollout removes it, even if the plan omits it
    places = {**inputs.places, place.slot: place}
    checked = assigned.check_assignment(inputs.assignment, places, inputs.removed, rules)
    return not checked.candidates(place.slot)
