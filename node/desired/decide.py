"""Computes the device's desired state, as a pure function.

It combines the operator's documents (what may run), the hub's assignment (where),
failover (who owns movable slots) and the bake time results (which revisions failed
here). `node.desired.agent` saves the result before anything acts on it.
"""

from collections.abc import Mapping

from msgspec import Struct, field, structs

from edge.documents import Assignment
from edge.model import ReplicaPlace
from edge.trust import Refused
from node.desired import assigned, wanted
from node.rollout.fallback import Fallbacks, beside
from node.rollout.limits import Places, Settled
from node.rollout.permits import Change, needs_permit


class SiteWord(Struct, frozen=True, kw_only=True):
    """The result of site coordination: slot owners, holds and update permits."""

    settled: Settled = field(default_factory=Settled)
    waits: Mapping[str, str] = field(default_factory=dict)
    """Slot → why it must not start yet."""
    lapsed: frozenset[str] = frozenset()
    """Slots whose lease has lapsed; they must stop immediately."""
    standby: Mapping[str, int] = field(default_factory=dict)
    """Other devices' slots that this one may take over, with the term it would use."""
    ended: Mapping[str, int] = field(default_factory=dict)
    """For jobs: the last run that finished on the previous owner."""
    notes: Mapping[str, str] = field(default_factory=dict)
    """For ``strict`` jobs under a lease: the last attempt started on any device."""
    permits: frozenset[tuple[str, int]] = frozenset()
    """Slots whose replica may be stopped now, each with its new revision."""


class Beliefs(Struct, frozen=True, kw_only=True):
    """Everything that the desired state is computed from."""

    places: Places
    """The slots currently assigned."""
    unreadable: Places
    """Slots of deployments whose newest document is damaged; they keep running."""
    assignment: Assignment | None
    fallbacks: Fallbacks
    site: SiteWord


class Decision(Struct, frozen=True, kw_only=True):
    """The slots that this device should run, and the pending changes."""

    places: dict[str, ReplicaPlace]
    offered: frozenset[str]
    """Slots assigned by the hub, before failover is applied."""
    given_up: frozenset[str]
    """Slots that failover gave this device and that an operator has removed."""
    later: Places
    """Revision changes that wait for their maintenance window."""
    switches: Places
    """Revision changes that stop a replica, and so need an update permit."""
    held_up: Places
    """The disruptive updates without a permit yet; the old replicas keep running."""
    refused: tuple[Refused, ...]


def decide(inputs: Beliefs) -> Decision:
    """Compute the desired state."""
    limits, site = inputs.fallbacks.law, inputs.site
    validated = assigned.share(inputs.places, inputs.assignment, limits)
    offered = frozenset(validated.places)
    given_up = frozenset(site.settled.ours) & inputs.places.keys() - offered
    validated = assigned.moved(validated, inputs.places, limits)
    places = {**inputs.unreadable, **validated.places}
    places = inputs.fallbacks.settle(places, inputs.places)
    updates = {s: each for s, each in places.items() if _needs_permit(each, inputs)}
    waiting = {
        slot: each
        for slot, each in updates.items()
        if (slot, each.version) not in site.permits
    }
    for slot, each in waiting.items():
        running = inputs.places[slot].version
        places[slot] = structs.replace(each, version=running)
    return Decision(
        places=places,
        offered=offered,
        given_up=given_up,
        later=validated.later,
        switches=updates,
        held_up=waiting,
        refused=validated.refused,
    )


def _needs_permit(place: ReplicaPlace, inputs: Beliefs) -> bool:
    """Return whether the change stops a replica under the site's disruption budget."""
    trials, limits = inputs.fallbacks.trials, inputs.fallbacks.law
    current = inputs.places.get(place.slot)
    change = Change(
        place=place,
        held=current,
        newest=limits.deployments.get(place.deployment),
        is_bad=current is not None and trials.is_bad(current.slot, current.version),
        starts_first=wanted.starts_first(place, limits.revisions),
        is_beside=place in beside(inputs.places, trials.book),
    )
    return needs_permit(change)
