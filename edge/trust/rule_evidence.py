"""Gates each rollout wave on the reports of the devices that run a workload in ``fail_on``.

`edge.trust.evidence` accepts a report in which any replica has passed, so a site's database could
vouch for its camera's model. A wave's signed ``rule_reports`` also demand reports in which the
workload itself has passed.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from edge import conditions
from edge.documents import Deployment, Report
from edge.model import ReplicaStatus
from edge.rollout.shapes import Rollout
from edge.rollout.waves import wave_of
from edge.trust import moved_canaries


class WorkloadPass(NamedTuple):
    """A workload has passed its bake time on a device, which counts for a wave."""

    workload: str
    node: str
    wave: int


def find_passes(
    report: Report, deployment: Deployment, sites: Mapping[str, str]
) -> Iterator[WorkloadPass]:
    """Yield the workloads in ``fail_on`` that have passed on a device; ``sites`` is by device."""
    rollout = deployment.rollout
    revision = (deployment.name, deployment.version)
    if rollout is None or any((e.deployment, e.version) == revision for e in report.failures):
        return
    site = sites.get(report.node, "")
    for status in report.replicas:
        if (status.deployment, status.version) != revision or not _needs_no_test(status):
            continue
        is_needed = any(status.workload in each.rule_reports for each in rollout.waves)
        if not is_needed or conditions.find(status, conditions.HELD_PROGRAM):
            continue
        nodes = [report.node]
        if status.term > 1 and "@" not in status.slot:
            nodes += filter(None, [moved_canaries.canaries_by_site(deployment, sites).get(site)])
        # A wave of sites names its devices, but not the standbys.
        waves = [wave_of(deployment.name, rollout, report.node, site)]
        waves += (wave_of(deployment.name, rollout, each) for each in nodes)
        yield WorkloadPass(status.workload, report.node, min(waves))


def _needs_no_test(status: ReplicaStatus) -> bool:
    """Return whether a replica has passed, or is unchanged and only lacks its hardware."""
    kinds = {each.kind for each in status.conditions}
    return conditions.has_passed(status) or kinds >= {conditions.UNCHANGED, conditions.HARDWARE}


def needed(rollout: Rollout, wave: int) -> dict[str, tuple[int, int]]:
    """Return, by workload, the last wave before ``wave`` that tests it, and its report count."""
    earlier = enumerate(rollout.waves[: max(0, wave)])
    return {name: (index, n) for index, each in earlier for name, n in each.rule_reports.items()}


def untested_workloads(rollout: Rollout, wave: int, passes: Collection[WorkloadPass]) -> list[str]:
    """Return the workloads that have passed on too few devices for a wave to start."""
    return sorted(
        name
        for name, (tested_in, count) in needed(rollout, wave).items()
        if len({e.node for e in passes if (e.workload, e.wave) == (name, tested_in)}) < count
    )
