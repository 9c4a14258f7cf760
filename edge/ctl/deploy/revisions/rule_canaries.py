"""Decides which devices must vouch for the workloads whose alert rules are in ``fail_on``."""

from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from edge.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.documents import Deployment
from edge.rollout.fail_on import watched_rules
from edge.rollout.shapes import Rollout
from edge.rollout.waves import finder
from edge.trust.rule_evidence import HOSTS_MAX
from edge.util.text_utils import join_truncated


def watched_workloads(deployment: Deployment, rollout: Rollout | None) -> frozenset[str]:
    return frozenset(each.name for each in deployment.workloads if watched_rules(rollout, each))


def with_rule_hosts(deployment: Deployment, fleet: Sequence[RolloutDevice]) -> Deployment:
    """Sign how many working devices run each watched workload in each wave.

    The first wave that has the workload gets at least one, so that it is never skipped.
    """
    rollout = deployment.rollout
    if rollout is None or not rollout.fail_on:
        return deployment
    watched = watched_workloads(deployment, rollout)
    wave_of = finder(deployment.name, rollout)
    tested: set[str] = set()
    waves = []
    for index, wave in enumerate(rollout.waves[:-1]):
        members = [each for each in fleet if wave_of(each.name, each.site) == index]
        working = (each for each in members if each.is_online and not each.is_failing)
        counts = Counter(name for each in working for name in each.workloads & watched)
        first = {name for each in members for name in each.workloads & watched} - tested
        tested |= first
        names = sorted({*counts, *first})
        hosts = {name: min(HOSTS_MAX, counts[name]) or 1 for name in names}
        waves.append(replace(wave, rule_hosts=hosts))
    last = replace(rollout.waves[-1], rule_hosts={})
    return replace(deployment, rollout=replace(rollout, waves=(*waves, last)))


def untested_warnings(deployment: Deployment) -> Iterator[str]:
    """Warn of the watched workloads that have no canary in the first wave."""
    rollout = deployment.rollout
    if rollout is None or not (deployment.fallback and rollout.waves[1:]):
        return
    untested = watched_workloads(deployment, rollout) - rollout.waves[0].rule_hosts.keys()
    if names := join_truncated(sorted(untested)):
        yield (
            f"no device of the first wave runs {names}, so fail_on is not checked before the"
            " second wave starts; name such a device or site in `waves`"
        )
