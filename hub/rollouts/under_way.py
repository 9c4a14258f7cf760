"""Advances all rollouts, between placement and the building of assignments.

- During a rollout, placement follows the newest revision, and slots that only the
  previous revision has stay. After a rollback, placement follows the previous revision.
- A deployment with no rollout, or no revision to roll back to, is not managed here.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct, field

from edge.documents import Assignment, Control, Deployment, Report
from edge.names import NodeName, Slot, deployment_of
from hub.fleet.versions import Lineage
from hub.placement.moves import Ground
from hub.rollouts import rollout, units
from hub.rollouts.shapes import Fleet, Memory, Stage
from hub.rollouts.units import Scene, Terms

FINAL = frozenset({"done", "failed", "aborted"})


class KeptRollout(Struct, frozen=True, kw_only=True):
    """The memory of one revision's rollout, as stored in the database."""

    version: int
    memory: Memory


Memories = Mapping[str, KeptRollout]
"""By deployment; only the record of the newest revision applies."""


class Course(Struct, frozen=True, kw_only=True):
    """A rollout's input and result at its latest step."""

    terms: Terms
    fleet: Fleet
    stage: Stage
    kept: Mapping[Slot, int] = field(default_factory=dict)
    """Slots that are not units of the rollout, and the revision they keep."""

    @property
    def is_under_way(self) -> bool:
        """Return whether the rollout still depends on device reports."""
        memory = self.stage.memory
        return memory.phase not in FINAL or bool(memory.changing)

    @property
    def aim(self) -> int:
        """Return the revision that all slots are currently heading for."""
        is_rollback = self.stage.memory.is_back
        return self.fleet.fallback if is_rollback else self.fleet.version

    @property
    def versions(self) -> dict[Slot, int]:
        """Return the revision of each slot."""
        stepped = {Slot(slot): each for slot, each in self.stage.versions.items()}
        return {**self.kept, **stepped}


def terms(
    deployments: Mapping[str, Deployment],
    history: Lineage,
    controls: Mapping[str, Control],
    aborted: Mapping[str, int],
) -> dict[str, Terms]:
    """Return the deployments that use a rollout, with their signed controls."""
    return {
        name: Terms(
            newest=newest,
            rollout=newest.rollout,
            before=history.deployment(name, newest.fallback),
            control=controls.get(name),
            aborted=aborted.get(name, 0),
        )
        for name, newest in sorted(deployments.items())
        if newest.rollout is not None and newest.fallback
    }


def ground(
    deployments: Mapping[str, Deployment], specs: Mapping[str, Terms], records: Memories
) -> Ground:
    """Return the revisions that placement should follow, given the records."""
    followed, before = dict(deployments), {}
    for name, spec in specs.items():
        memory = _memory(records, name, spec.newest.version)
        if spec.before is None:
            continue
        if memory is not None and memory.is_back:
            followed[name] = spec.before
        elif memory is None or memory.verdict != "done":
            before[name] = spec.before
    return Ground(deployments=followed, before=before, staged=frozenset(specs))


def step(
    specs: Mapping[str, Terms],
    records: Memories,
    snapshot: Scene,
    places: Mapping[Slot, NodeName],
    now: float,
) -> dict[str, Course]:
    """Advance every rollout by one step; return the states by deployment."""
    by_owner: dict[str, dict[Slot, NodeName]] = {name: {} for name in specs}
    for slot, node in places.items():
        owned = by_owner.get(deployment_of(slot))
        if owned is not None:
            owned[slot] = node
    states: dict[str, Course] = {}
    for name, spec in specs.items():
        built = units.fold(spec, snapshot, by_owner[name])
        memory = _memory(records, name, spec.newest.version)
        stage = rollout.step(spec.rollout, memory, built.fleet, now)
        states[name] = Course(
            terms=spec, fleet=built.fleet, stage=stage, kept=built.kept
        )
    return states


def memories(states: Mapping[str, Course]) -> dict[str, KeptRollout]:
    """Return the records to store for these rollouts."""
    return {
        name: KeptRollout(version=each.fleet.version, memory=each.stage.memory)
        for name, each in states.items()
    }


def versions(states: Iterable[Course]) -> dict[Slot, int]:
    """Return the revision of every slot in a rollout."""
    return {slot: each for state in states for slot, each in state.versions.items()}


def is_news(states: Mapping[str, Course], before: Report | None, after: Report) -> bool:
    """Return whether a report changes anything for a rollout in progress.

    Ten thousand devices report constantly, and few of those reports need a decision.
    """
    active = {name for name, each in states.items() if each.is_under_way}
    if not active:
        return False
    return _rollout_facts(active, after) != (
        _rollout_facts(active, before) if before else set()
    )


def concerns(states: Mapping[str, Course], assigned: Assignment | None) -> bool:
    """Return whether a device has a replica in a rollout that is in progress."""
    places = assigned.replicas if assigned else ()
    matches = (states.get(each.deployment) for each in places)
    return any(each is not None and each.is_under_way for each in matches)


def is_behind(states: Mapping[str, Course], assigned: Assignment | None) -> bool:
    """Return whether a device still has to change, although the rollout is over."""
    for place in assigned.replicas if assigned else ():
        state = states.get(place.deployment)
        if state is not None and place.version != state.aim:
            return True
    return False


def lagging(states: Iterable[Course]) -> list[str]:
    """Return the devices that report a different revision than they should run."""
    return sorted(
        {
            unit.node
            for state in states
            for unit in state.fleet.units
            if state.stage.versions.get(unit.slot) not in {unit.has, 0}
        }
    )


def wake_at(states: Iterable[Course]) -> float | None:
    """Return when to step again even if nothing is reported."""
    times = [each.stage.wake_at for each in states]
    return min((each for each in times if each is not None), default=None)


def _rollout_facts(names: Collection[str], report: Report) -> set[tuple[object, ...]]:
    """Return the parts of a report that can affect these deployments' rollouts."""
    replicas = [each for each in report.replicas if each.deployment in names]
    failures = {
        (each.slot, each.version)
        for each in report.failures
        if each.deployment in names
    }
    return units.told(replicas) | failures


def _memory(records: Memories, name: str, version: int) -> Memory | None:
    record = records.get(name)
    return record.memory if record and record.version == version else None
