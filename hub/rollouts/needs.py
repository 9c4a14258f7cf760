"""Resolves the workloads' ``needs`` and ``site_needs`` to the replicas of a rollout."""

from collections.abc import Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import workload_of
from edge.placement import slot_kinds
from edge.runs import dependencies
from hub.rollouts.models import RolloutReplica


def with_dependencies(
    deployment: Deployment, units: Sequence[RolloutReplica]
) -> tuple[RolloutReplica, ...]:
    """Return the replicas with ``needs``, ``missing_need`` and ``is_required`` filled in."""
    workloads = deployment.workloads_by_name
    needs = {name: sorted(dependencies.all_dependencies(workloads, name)) for name in workloads}
    required = {name for name in workloads if dependencies.is_run_once_job(name, workloads)}
    required.update(*needs.values())
    if not required:
        return tuple(units)
    index = _DependencyIndex(deployment)
    resolved = {}
    # A workload has more dependencies than any workload that it needs, so this order resolves
    # dependencies first.
    named = ((workload_of(each.slot), each) for each in units)
    for name, unit in sorted(named, key=lambda each: len(needs[each[0]])):
        awaited = [each for needed in needs[name] for each in index.replicas(unit, needed)]
        resolved[unit.slot] = replace(
            unit,
            needs=tuple(each.slot for each in awaited),
            missing_need=index.missing_need(unit) or index.inherited_need(unit, awaited),
            is_required=name in required,
        )
        index.add(resolved[unit.slot], name)
    return _with_dependants_waves([resolved[each.slot] for each in units])


def with_standbys(units: tuple[RolloutReplica, ...]) -> tuple[RolloutReplica, ...]:
    """Make each leader depend on its online standbys, so that it is updated after them."""
    standbys: dict[tuple[str, str], list[str]] = {
        (workload_of(each.slot), each.site): [] for each in units if each.is_leader
    }
    if not standbys:
        return units
    for unit in (each for each in units if each.online and not each.is_leader):
        standbys.get((workload_of(unit.slot), unit.site), []).append(unit.slot)
    return tuple(
        replace(e, needs=(*e.needs, *standbys[workload_of(e.slot), e.site])) if e.is_leader else e
        for e in units
    )


def _with_dependants_waves(units: Sequence[RolloutReplica]) -> tuple[RolloutReplica, ...]:
    """Move each held or stopped replica into the earliest wave of the replicas that depend on it.

    Such a replica cannot be a canary, so it is normally in the last wave. But a replica is updated
    only after its dependencies, so a dependant in an earlier wave would wait for ever.
    """
    earliest: dict[str, int] = {}
    for unit in units:
        for slot in unit.needs:
            earliest[slot] = min(unit.wave, earliest.get(slot, unit.wave))
    return tuple(
        replace(unit, wave=min(unit.wave, earliest[unit.slot]))
        if unit.is_canary_exempt and unit.slot in earliest
        else unit
        for unit in units
    )


class _DependencyIndex:
    """The replicas that can meet a need, by workload and by device or site."""

    def __init__(self, deployment: Deployment) -> None:
        self._version = deployment.version
        self._workloads = deployment.workloads_by_name
        self._at_site = dependencies.needed_at_site(deployment.workloads)
        self._replicas: dict[tuple[str, str], list[RolloutReplica]] = {}

    def add(self, unit: RolloutReplica, name: str) -> None:
        """Add a replica. At a site, an offline one counts only if it is a job that has finished."""
        is_finished = unit.state == "done" and unit.running == self._version
        if unit.online or is_finished or name not in self._at_site:
            self._replicas.setdefault(self._key(unit, name), []).append(unit)

    def replicas(self, dependant: RolloutReplica, name: str) -> Sequence[RolloutReplica]:
        return self._replicas.get(self._key(dependant, name), ())

    def missing_need(self, unit: RolloutReplica) -> str:
        """Return the workload whose absence from the site blocks a replica's update, or "".

        A new replica is assigned regardless, so that its device reports what it waits for.
        """
        has_started = unit.running == self._version and unit.state != "waiting"
        if not self._at_site or has_started or unit.is_first_start_on_device or not unit.online:
            return ""
        for name, outcome in dependencies.direct_dependencies(
            self._workloads[workload_of(unit.slot)]
        ):
            replicas = self.replicas(unit, name)
            needed = self._workloads.get(name)
            is_expected = name in self._at_site and needed and slot_kinds.is_active(needed)
            if is_expected and not replicas and outcome != "optional":
                return name
            if missing := max((each.missing_need for each in replicas), default=""):
                return missing
        return ""

    def inherited_need(self, unit: RolloutReplica, awaited: Sequence[RolloutReplica]) -> str:
        """Return the absent workload that keeps a replica's dependency on its old revision, or "".

        No replica, not even a new one, is assigned the revision before its dependencies.
        """
        if not unit.online or not self._is_outdated(unit):
            return ""
        return max((each.missing_need for each in awaited if self._is_outdated(each)), default="")

    def _is_outdated(self, unit: RolloutReplica) -> bool:
        return not unit.bad and self._version not in {unit.assigned, unit.running}

    def _key(self, unit: RolloutReplica, name: str) -> tuple[str, str]:
        return unit.site if name in self._at_site else unit.node, name
