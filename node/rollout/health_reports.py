"""Other devices' signed health reports about a revision.

The hub forwards them with this device's replica list. They allow this device to update or to roll
back. They are saved, because a failover without the hub may need them after a restart.

Only the newest revision of a deployment with a rollout is tracked. A reported failure is
final: replaying that device's older report does not undo it.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from edge.documents import Deployment, Report
from edge.trust import evidence, moved_canaries, rule_evidence
from edge.trust.evidence import BAD_MAX, PROOFS_MAX, Seen
from edge.trust.rule_evidence import HOSTS_MAX, WorkloadPass

MAX_TRACKED_DEPLOYMENTS = 64
MAX_TRACKED_DEVICES = 4 * (PROOFS_MAX + BAD_MAX)
"""The most devices whose health report is kept per revision: four batches from the hub."""
SavedResults = list[tuple[str, int, list[Seen]]]
SavedPasses = list[tuple[str, int, list[WorkloadPass]]]
SavedAbstentions = list[tuple[str, int, dict[str, str]]]


class PeerHealthReports(Struct):
    """Whether each device found a revision healthy or failed, by deployment."""

    results: dict[tuple[str, int], dict[str, Seen]] = field(default_factory=dict)
    passes: dict[tuple[str, int], set[WorkloadPass]] = field(default_factory=dict)
    """Where the workloads in ``fail_on`` have passed."""
    abstentions: dict[tuple[str, int], dict[str, str]] = field(default_factory=dict)
    """The devices that have nothing to test (`evidence.abstention`), by revision."""

    def passes_to_rows(self) -> SavedPasses:
        return [(*key, sorted(each)) for key, each in sorted(self.passes.items())]

    def restore_passes(self, rows: SavedPasses) -> None:
        self.passes = {(name, version): set(passes) for name, version, passes in rows}

    def to_rows(self) -> SavedResults:
        """Return the results for `restore`."""
        return [(*key, list(each.values())) for key, each in sorted(self.results.items())]

    def abstention_rows(self) -> SavedAbstentions:
        """Return the devices that had nothing to test in a revision, for saving to disk.

        Each row is (deployment, revision, reason code by device). `restore` reads the rows back.
        """
        return [(*key, dict(each)) for key, each in sorted(self.abstentions.items())]

    def restore(self, rows: SavedResults, abstentions: SavedAbstentions) -> None:
        self.abstentions = {(name, n): codes for name, n, codes in abstentions}
        self.results = {(name, n): {e.node: e for e in seen} for name, n, seen in rows}

    def add_reports(
        self,
        reports: Iterable[Report],
        deployments: Mapping[str, Deployment],
        max_devices: int = MAX_TRACKED_DEVICES,
        sites: Mapping[str, str] | None = None,
    ) -> bool:
        """Record other devices' verified health reports; return whether they add anything new.

        Results are kept only for ``deployments``, the newest stored revisions by name, and for at
        most ``max_devices`` devices each. ``sites`` has each device's verified site. It is needed
        to count the report of a canary replica that has moved for the device that it came from.
        """
        tracked = [each for each in deployments.values() if each.fallback]
        keys = {(deployment.name, deployment.version) for deployment in tracked}
        self.results = {key: each for key, each in self.results.items() if key in keys}
        self.passes = {key: each for key, each in self.passes.items() if key in keys}
        self.abstentions = {key: each for key, each in self.abstentions.items() if key in keys}
        is_new = False
        for report in reports:
            for deployment in tracked:
                is_new |= self._record_passes(report, deployment, sites or {})
                is_new |= self._record_abstention(report, deployment, max_devices)
                for result in _results(report, deployment, sites or {}):
                    is_new |= self._record(
                        (deployment.name, deployment.version), result, max_devices
                    )
        return is_new

    def results_for_revision(self, deployment: str, version: int) -> tuple[Seen, ...]:
        """Return each device's reported result (healthy or failed) for a revision."""
        return tuple(self.results.get((deployment, version), {}).values())

    def any_device_reported_failure(self, deployment: str, version: int) -> bool:
        """Return whether any device reported the revision as failed."""
        return any(each.bad for each in self.results_for_revision(deployment, version))

    def _record_passes(
        self, report: Report, deployment: Deployment, sites: Mapping[str, str]
    ) -> bool:
        """Record which workloads with ``fail_on`` rules a device reports as passed.

        Return whether any of that is new. To limit memory, at most `HOSTS_MAX` devices are kept for
        each workload and wave.
        """
        is_new = False
        for new in rule_evidence.find_passes(report, deployment, sites):
            known = self.passes.setdefault((deployment.name, deployment.version), set())
            count = sum(each._replace(node=new.node) == new for each in known)
            if new not in known and count < HOSTS_MAX:
                known.add(new)
                is_new = True
        return is_new

    def _record_abstention(self, report: Report, deployment: Deployment, max_devices: int) -> bool:
        key = (deployment.name, deployment.version)
        code = evidence.abstention(report, *key)
        known = self.abstentions.get(key, {})
        code = evidence.widest([code, known.get(report.node, "")])
        if code == known.get(report.node, "") or len(known) >= max_devices:
            return False
        self.abstentions[key] = {**known, report.node: code}
        return True

    def _record(self, key: tuple[str, int], result: Seen, max_devices: int) -> bool:
        if key not in self.results and len(self.results) >= MAX_TRACKED_DEPLOYMENTS:
            return False
        by_node = self.results.setdefault(key, {})
        before = by_node.get(result.node)
        if before == result or (before and before.bad):
            return False
        if before is None and len(by_node) >= max_devices:
            return False
        by_node[result.node] = result
        return True


def _results(report: Report, deployment: Deployment, sites: Mapping[str, str]) -> Iterable[Seen]:
    result = evidence.seen(report, deployment.name, deployment.version)
    if result is None:
        return
    yield result
    if result.proved and moved_canaries.has_passed_after_move(report, deployment):
        canaries = moved_canaries.canaries_by_site(deployment, sites)
        canary = canaries.get(sites.get(report.node, ""))
        if canary and not moved_canaries.reports_itself(deployment, report.node, canary):
            yield Seen(node=canary, proved=True)
