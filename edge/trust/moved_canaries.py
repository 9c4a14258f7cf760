"""Lets a rollout continue after its canary has failed over or moved to a device of a later wave.

- If the moved replica passes its bake time, its new device may report in place of a first-wave
  device at the same site. This applies only if the second wave needs just one report. A device has
  thus always tested the revision, and it is one that an operator has put at the canary's site.
- If the waves consist of sites, such a report counts as one report of its site's wave.
- A deployment with a single replica or group is its own canary wherever it has moved, because no
  other replica waits for its result.
"""

from collections.abc import Mapping

from edge.documents import Deployment, Report
from edge.rollout.waves import finder
from edge.trust import evidence


def canaries_by_site(deployment: Deployment, sites: Mapping[str, str]) -> dict[str, str]:
    """Map each site to one of its canary devices, for crediting the report of a moved replica.

    If a replica has moved within the site and passes its bake time, that counts as a report of this
    canary. Sites where the module's rules do not allow this are left out. ``sites`` maps each
    device to its site.
    """
    rollout = deployment.rollout
    if rollout is None or not rollout.waves[1:]:
        return {}
    waves = range(len(rollout.waves) - 1)
    if rollout.waves_by != "site":
        waves = range(1 if evidence.needed(deployment.name, rollout, 1) == 1 else 0)
    wave_of = finder(deployment.name, rollout)
    return {site: node for node, site in sorted(sites.items()) if site and wave_of(node) in waves}


def reports_itself(deployment: Deployment, node: str, canary: str) -> bool:
    """Return whether the devices ``node`` and ``canary`` are listed in the same rollout wave.

    If a replica has moved from ``canary`` to ``node``, the report of ``node`` then already counts
    for that wave. It must not count a second time, in place of the report of ``canary``.
    """
    waves = deployment.rollout.waves if deployment.rollout else ()
    return any(node in each.nodes and canary in each.nodes for each in waves)


def has_passed_after_move(report: Report, deployment: Deployment) -> bool:
    revision = (deployment.name, deployment.version)
    moved = (each for each in report.replicas if each.term > 1 and "@" not in each.slot)
    return any(evidence.is_proof(e) and (e.deployment, e.version) == revision for e in moved)


def is_single_unit(deployment: Deployment) -> bool:
    """Return whether all replicas of a revision always run on one device."""
    workloads = deployment.workloads
    if any(each.every or each.scale or each.replicas > 1 for each in workloads):
        return False
    return deployment.together or sum(each.replicas for each in workloads) == 1
