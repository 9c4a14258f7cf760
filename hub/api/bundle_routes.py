"""The routes that export a site's offline bundle, and import the reports that it carries back."""

from http import HTTPStatus

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.bundles import ImportedReport, ReportFile, SiteExport
from edge.bundles import reports
from edge.errors import RequestError
from edge.util.text_utils import join_truncated
from hub.api import bundle_rows, requests
from hub.api.openapi import Route
from hub.api.permissions import Access
from hub.fleet.rate_limits import ResourceQuota
from hub.intake.decision import SchedulingDecision
from hub.intake.writer import StateWriter
from hub.placement import offline_sites

REPORT_REQUEST_MAX_BYTES = 2 * reports.REPORT_FILE_MAX_BYTES  # base64 in JSON


class BundleRoutes(Struct):
    """The routes for offline bundles. Both need an operator session."""

    writer: StateWriter
    bodies: ResourceQuota

    @Route(
        "POST /v1/sites/{name}/bundle",
        Access.OPERATOR,
        "Sign a site's assignments ahead, and return the documents for its offline bundle",
        SiteExport,
        errors=(404, 409),
    )
    async def export_site(self, request: Request) -> Response:
        writer = self.writer
        site = request.path_params["name"][:63]
        state = writer.state
        now = writer.clock()
        statuses = state.device_statuses(now).values()
        members = [each for each in statuses if each.site == site and not each.is_revoked]
        if not members:
            raise requests.not_found(f"site {site!r} has no devices; see `edgectl get nodes`")
        problem = f"cannot export a bundle for site {site}"
        if not state.can_sign:
            reason = "the hub signs nothing at the moment; see `edgectl doctor`"
            raise RequestError(HTTPStatus.CONFLICT, "conflict", f"{problem}: {reason}")
        excluded = {e.name: why for e in members if (why := offline_sites.exclusion_reason(e))}
        included = [each for each in members if each.name not in excluded]
        if not included:
            reason = join_truncated(f"{name}: {why}" for name, why in excluded.items())
            raise RequestError(HTTPStatus.CONFLICT, "no-devices", f"{problem}: {reason}")
        operator = state.ledger.operators[request.state.operator]

        def check(decided: SchedulingDecision) -> RequestError | None:
            if reason := bundle_rows.permission_problem(operator, included, now, decided):
                return RequestError(HTTPStatus.FORBIDDEN, "out-of-scope", f"{problem}: {reason}")
            if reason := bundle_rows.switch_problem(site, included, decided):
                return RequestError(HTTPStatus.CONFLICT, "conflict", f"{problem}: {reason}")
            return None

        if refusal := await writer.sign_ahead(frozenset(each.device for each in included), check):
            raise refusal
        text = "signed the site's assignments for an offline bundle"
        writer.emit_event("assigned", site, text, site=site, operator=operator.name)
        return requests.as_json(bundle_rows.site_export(writer.state, included, excluded))

    @Route(
        "POST /v1/reports",
        Access.OPERATOR,
        "Import a status report that an offline bundle carried back",
        ImportedReport,
        body=ReportFile,
        errors=(400, 413),
    )
    async def import_report(self, request: Request) -> Response:
        """Decrypt, verify and store a device's status report."""
        with self.bodies.reserve(requests.client_rate_limit_key(request)) as hold:
            body = await requests.read_body(request, REPORT_REQUEST_MAX_BYTES, hold)
        box = requests.decode_body(body, ReportFile).box
        report = reports.open_report(box, self.writer.identity.key)
        if report is None:
            problem = (
                "it is damaged, or was written for another fleet's hub or before `edge-hub rekey`; "
                "export a new bundle, and import it at the site for new reports"
            )
            return requests.as_json(ImportedReport(result="refused", problem=problem))
        return requests.as_json(bundle_rows.import_result(await self.writer.import_report(report)))
