"""Signs this device's status report for its neighbours, and collects theirs."""

from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge import documents
from edge.documents import Report
from edge.documents.voices import FAILOVER_PLAN_DEVICES_MAX
from edge.errors import EdgeError, StoreError
from edge.trust.evidence import BAD_MAX, PROOFS_MAX
from edge.util import files
from node.bundles import messages, progress, staging
from node.bundles.context import BundleContext
from node.bundles.documents import verify_report
from node.desired.report_size import fit_report

MAX_TRACKED_DEVICES = FAILOVER_PLAN_DEVICES_MAX + 4 * (PROOFS_MAX + BAD_MAX)
"""A whole site, and the reports from other sites that a bundle carries."""


class SignedReport(Struct, frozen=True):
    """A verified status report, and the digests by which its device announces it."""

    report: Report
    data: bytes
    digest: bytes
    results: bytes


class SiteReports(Struct):
    """The newest signed report of each device of the site, this one included."""

    context: BundleContext
    newest: dict[str, SignedReport] = field(default_factory=dict)
    _signed_state: object = None
    _saved: dict[str, bytes] = field(default_factory=dict)

    async def refresh_own(self) -> None:
        """Sign a new report if this device's replicas or documents have changed."""
        agent = self.context.agent
        state = (self.context.statuses(), agent.rollouts.failures(), agent.ledger.revision)
        if state == self._signed_state or (report := await self.context.build_report()) is None:
            return
        members = agent.ledger.plan_members
        planned = next((each.address for each in members if each.device == report.device), "")
        # The hub reads it much later, when the neighbours' liveness is out of date.
        report = fit_report(replace(report, neighbours=(), address=report.address or planned))
        with suppress(EdgeError):  # too large to sign
            self._keep(report, documents.sign(report, agent.device.identity.sign))
            self._signed_state = state

    def add(self, device: str, data: bytes) -> bool:
        """Verify and keep a neighbour's report; return False unless it is its own and not older."""
        report = verify_report(data, self.context.agent.device)
        if report is None or report.device != device:
            return False
        if device in self.newest and report.counter < self.newest[device].report.counter:
            return False
        self._keep(report, data)
        return True

    def record_results(self) -> bool:
        """Pass the neighbours' results to the rollout rules; return whether any were new."""
        agent = self.context.agent
        others = (each for device, each in self.newest.items() if device != agent.ledger.me)
        reports = (progress.without_crash_loops(each.report) for each in others)
        deployments = agent.ledger.deployments
        return agent.rollouts.proofs.add_reports(reports, deployments, MAX_TRACKED_DEVICES)

    def save(self) -> None:
        """Write the reports to the runtime folder, where `edge-node import` reads them."""
        folder = self.context.settings.run / staging.REPORTS_FOLDER
        for device, each in self.newest.items():
            if self._saved.get(device) != each.digest:
                with suppress(StoreError):  # the runtime folder is full; tried again next time
                    files.write(folder / device, each.data)
                    self._saved[device] = each.digest

    def is_saved(self, device: str, digest: bytes) -> bool:
        """Return whether the report with this digest is in the runtime folder."""
        return self._saved.get(device) == digest

    def _keep(self, report: Report, data: bytes) -> None:
        results = progress.results_digest(report)
        self.newest[report.device] = SignedReport(report, data, messages.digest(data), results)
