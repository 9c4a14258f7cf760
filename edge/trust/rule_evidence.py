"""Gates each rollout wave on the reports of the devices that run a workload in ``fail_on``.

`edge.trust.evidence` accepts a report in which any replica has passed, so a site's database could
vouch for its camera's model. So the workload itself must also have passed, on half of the wave's
signed ``rule_hosts``.

An unchanged replica shows that there is nothing to test. If the workload's values may have changed
on other devices, it only *abstains*, which leaves fewer devices to take the half of.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from edge import conditions
from edge.documents import Deployment, Report
from edge.model import ReplicaStatus
from edge.rollout.shapes import Rollout
from edge.rollout.waves import wave_of
from edge.trust import moved_canaries
from edge.trust.evidence import PROOFS_MAX

HOSTS_MAX = 2 * PROOFS_MAX
"""A larger wave counts as one of this size."""


class WorkloadPass(NamedTuple):
    """A workload has passed its bake time on a device, which counts for a wave."""

    workload: str
    node: str
    wave: int
    abstains: bool = False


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
        is_needed = any(status.workload in each.rule_hosts for each in rollout.waves)
        if not is_needed or conditions.find(status, conditions.HELD_PROGRAM):
            continue
        nodes = [report.node]
        if status.term > 1 and "@" not in status.slot:
            nodes += filter(None, [moved_canaries.canaries_by_site(deployment, sites).get(site)])
        # A wave of sites names its devices, but not the standbys.
        waves = [wave_of(deployment.name, rollout, report.node, site)]
        waves += (wave_of(deployment.name, rollout, each) for each in nodes)
        is_unchanged = conditions.find(status, conditions.UNCHANGED) is not None
        abstains = is_unchanged and status.workload in unevenly_changed(deployment)
        yield WorkloadPass(status.workload, report.node, min(waves), abstains)


def _needs_no_test(status: ReplicaStatus) -> bool:
    """Return whether a replica has passed, or is unchanged and only lacks its hardware."""
    kinds = {each.kind for each in status.conditions}
    return conditions.has_passed(status) or kinds >= {conditions.UNCHANGED, conditions.HARDWARE}


def needed(rollout: Rollout, wave: int) -> dict[str, tuple[int, int]]:
    """Return, by workload, the last wave before ``wave`` that tests it, and its `rule_hosts`."""
    earlier = enumerate(rollout.waves[: max(0, wave)])
    return {name: (index, n) for index, each in earlier for name, n in each.rule_hosts.items()}


def untested_workloads(rollout: Rollout, wave: int, passes: Collection[WorkloadPass]) -> list[str]:
    """Return the workloads that have passed on too few devices for a wave to start."""
    untested = []
    for name, (tested_in, hosts) in sorted(needed(rollout, wave).items()):
        own = [each for each in passes if (each.workload, each.wave) == (name, tested_in)]
        testers = hosts - len({each.node for each in own if each.abstains})
        if len({each.node for each in own if not each.abstains}) < (testers + 1) // 2:
            untested.append(name)
    return untested


def unevenly_changed(deployment: Deployment) -> frozenset[str]:
    """Return the workloads that a revision may change on some devices and not on others."""
    if deployment.released:  # a deploy key changes only images
        return frozenset()
    return frozenset(each.name for each in deployment.workloads if each.value_tables)
