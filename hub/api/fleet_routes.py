"""The API routes about the whole fleet: its mesh, join tokens, events, upgrade and alerts."""

import asyncio
from contextlib import suppress

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.alerts import Alerts
from edge.api.hub import Counters, Events
from edge.api.nodes import Neighbours, Vouchers
from edge.api.upgrades import UpgradeProgress
from edge.errors import StoreError
from edge.names import Counter
from edge.runs.history import RUN_EVENT_KIND
from hub.api import closed_rows, mesh_rows, requests
from hub.api.openapi import LONG_POLL_LIMIT_TEXT, Route, query_param
from hub.api.permissions import Access
from hub.api.polling import LongPoller
from hub.fleet.rate_limits import MAX_LONG_POLL_SECONDS
from hub.intake.writer import StateWriter
from hub.keys import enrolment


class FleetRoutes(Struct):
    """The API routes for fleet-wide data, such as the mesh, join tokens and alerts."""

    writer: StateWriter
    poll: LongPoller

    @Route(
        "GET /v1/neighbours",
        Access.VIEW,
        "Mesh connectivity, as reported by devices",
        Neighbours,
        parameters=[query_param("site", str, "only devices at this site")],
        is_polled=True,
    )
    async def get_mesh_connectivity(self, request: Request) -> Response:
        site = requests.get_query_param(request, "site")

        def render() -> Neighbours:
            view = self.writer.state.view(self.writer.clock())
            return Neighbours(neighbours=mesh_rows.mesh_connectivity_rows(view, site))

        return await requests.long_poll(request, self.poll, render)

    @Route(
        "GET /v1/vouchers",
        Access.VIEW,
        "Join tokens and how often they were used",
        Vouchers,
        is_polled=True,
    )
    async def list_join_tokens(self, request: Request) -> Response:
        return await requests.long_poll(
            request,
            self.poll,
            lambda: Vouchers(vouchers=enrolment.join_token_rows(self.writer.state.ledger)),
        )

    @Route(
        "GET /v1/events",
        Access.VIEW,
        "Events, oldest first",
        Events,
        parameters=[
            query_param("after", Counter, "only events after this ID; default: the newest"),
            query_param("limit", Counter, "maximum number of events"),
            query_param("site", str, "only events of this site"),
            query_param("node", str, "only events from or about this device"),
            query_param("deployment", str, "only events of this deployment"),
            query_param("kind", str, "only events of this kind"),
            query_param("since", Counter, "only events since this Unix time"),
            query_param("wait", float, f"seconds to wait for a new event, {LONG_POLL_LIMIT_TEXT}"),
        ],
    )
    async def list_events(self, request: Request) -> Response:
        is_following = bool(requests.get_query_param(request, "after"))
        after = requests.get_int_query_param(request, "after", 0) if is_following else None
        limit = requests.page_size(request)
        query = requests.event_filter(request)
        wait = min(requests.parse_wait_param(request), MAX_LONG_POLL_SECONDS)
        ends_at = asyncio.get_running_loop().time() + wait
        if query.kind == RUN_EVENT_KIND and not wait:  # include a run that has just finished
            with suppress(StoreError):  # the periodic flush reports it
                await self.writer.flush()
        while True:
            latest = self.writer.changes.next_change_event()
            result = await self.writer.database.events(after, limit, query)
            if result or not await self.poll.sleep_until_change(latest, ends_at):
                return requests.as_json(Events(events=result))

    @Route(
        "GET /v1/upgrade",
        Access.VIEW,
        "The progress of the newest upgrade",
        UpgradeProgress,
        is_polled=True,
    )
    async def get_upgrade(self, request: Request) -> Response:

        def render() -> UpgradeProgress:
            state = self.writer.state
            now = self.writer.clock()
            view = state.view(now)
            return closed_rows.mark_upgrade(state.plan_upgrade(view.statuses, now).progress, view)

        return await requests.long_poll(request, self.poll, render)

    @Route(
        "GET /v1/alerts", Access.VIEW, "Active and recently ended alerts", Alerts, is_polled=True
    )
    async def list_alerts(self, request: Request) -> Response:
        return await requests.long_poll(request, self.poll, lambda: self.writer.alerts)

    @Route(
        "GET /v1/counters",
        Access.VIEW,
        "Counts of rejected requests and documents, by reason",
        Counters,
    )
    async def get_rejection_counts(self, _request: Request) -> Response:
        counters = dict(sorted(self.writer.backlog.counters.items()))
        return requests.as_json(Counters(counters=counters))
