"""The API routes of application metrics."""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from http import HTTPStatus

from starlette.requests import Request
from starlette.responses import Response

from edge.api.series import PointRow, PointsPage, SeriesPage, SeriesRow, TotalsPage
from edge.errors import ConfigError, RequestError
from edge.names import COUNTER_MAX, Counter
from edge.telemetry.metric_units import is_counter
from hub.api import permissions, requests
from hub.api.openapi import Route, query_param
from hub.api.permissions import Access
from hub.intake.writer import StateWriter
from hub.readings import reachability, total_tables
from hub.readings.increases import DeletedRange
from hub.readings.records import StoredSeries

SERIES_PAGE_MAX = 1000
POINTS_PAGE_MAX = 5000
TOTALS_PAGE_MAX = 500
FILTERS = ("deployment", "source", "sensor", "metric")
RANGE_KEYS = ("since", "until", "new_meter")
FILTER_PARAMS = [query_param(name, str, f"only the series of this {name}") for name in FILTERS]


@dataclass(frozen=True, slots=True)
class SeriesRoutes:
    """Lists, reads and deletes series."""

    writer: StateWriter

    @Route(
        "GET /v1/series",
        Access.VIEW,
        "The series of application metrics with their current values, by ID",
        SeriesPage,
        parameters=[
            *FILTER_PARAMS,
            query_param("state", str, "only the series in these states, separated by commas"),
            query_param("expired", Counter, "1 adds the counters that have only daily totals left"),
            query_param("after", Counter, "pagination cursor: start after this ID"),
            query_param("limit", Counter, "maximum number of series"),
        ],
    )
    async def list_series(self, request: Request) -> Response:
        after = requests.get_int_query_param(request, "after", 0)
        limit = requests.get_int_query_param(request, "limit", SERIES_PAGE_MAX)
        limit = min(max(limit, 1), SERIES_PAGE_MAX)
        with_expired = bool(requests.get_int_query_param(request, "expired", 0))
        selected = await self._select(request, with_expired=with_expired)
        rows = sorted((row for row in selected if row.id > after), key=lambda row: row.id)
        cursor = str(rows[limit - 1].id) if len(rows) > limit else ""
        return requests.as_json(SeriesPage(series=tuple(rows[:limit]), next=cursor))

    @Route(
        "DELETE /v1/series",
        Access.OPERATOR,
        "Delete series of one deployment or source with their history, and return them",
        SeriesPage,
        parameters=[
            *FILTER_PARAMS,
            query_param("since", Counter, "delete only the windows from this Unix time on"),
            query_param("until", Counter, "delete only the windows before this Unix time"),
            query_param("new_meter", Counter, "1 counts no increase across the deleted windows"),
        ],
    )
    async def forget_series(self, request: Request) -> Response:
        if unknown := sorted(request.query_params.keys() - {*FILTERS, *RANGE_KEYS}):
            raise requests.malformed_request_error(f"unknown filter {unknown[0][:32]!r}")
        if not any(requests.get_query_param(request, each) for each in ("deployment", "source")):
            raise requests.malformed_request_error("name a deployment or a source")
        deleted = self._read_range(request)
        rows = await self._select(request, with_expired=True)
        ledger = self.writer.state.ledger
        if rows and not permissions.owns_deployment(
            request.state.operator, rows[0].deployment, ledger
        ):
            problem = f"{rows[0].deployment} is outside your scope; ask a fleet-wide operator"
            raise RequestError(HTTPStatus.FORBIDDEN, "out-of-scope", problem)
        if deleted is None:
            await self.writer.series.forget(rows)
        else:
            try:
                await self.writer.series.forget_range(rows, deleted)
            except ConfigError as error:
                raise RequestError(HTTPStatus.CONFLICT, "expired", str(error)) from error
        return requests.as_json(SeriesPage(series=tuple(rows)))

    @Route(
        "GET /v1/series/{id}/points",
        Access.VIEW,
        "The history of one series, oldest first",
        PointsPage,
        parameters=[
            query_param("since", Counter, "only windows that start at or after this Unix time"),
            query_param("until", Counter, "only windows that start before this Unix time"),
            query_param("step", Counter, "merge the windows into steps of this many seconds"),
        ],
    )
    async def list_points(self, request: Request) -> Response:
        since = requests.get_int_query_param(request, "since", 0)
        until = requests.get_int_query_param(request, "until", COUNTER_MAX)
        step = requests.get_int_query_param(request, "step", 0)
        series = (await self._find_series(request)).id
        points = await self.writer.series.points(series, since, until, step, POINTS_PAGE_MAX + 1)
        cursor = points.pop().at if len(points) > POINTS_PAGE_MAX else 0
        rows = tuple(PointRow(**point._asdict()) for point in points)
        return requests.as_json(PointsPage(points=rows, next=cursor))

    @Route(
        "GET /v1/series/{id}/totals",
        Access.VIEW,
        "The increase of a counter in each hour or day of its site's time zone, oldest first",
        TotalsPage,
        parameters=[
            query_param("per", str, "`hour` or `day` (the default)"),
            query_param("since", Counter, "only periods that start at or after this Unix time"),
            query_param("until", Counter, "only periods that start before this Unix time"),
        ],
    )
    async def list_totals(self, request: Request) -> Response:
        per = requests.get_query_param(request, "per") or "day"
        if per not in {"hour", "day"}:
            raise requests.malformed_request_error(f"per must be hour or day, not {per[:32]!r}")
        since = requests.get_int_query_param(request, "since", 0)
        until = requests.get_int_query_param(request, "until", COUNTER_MAX)
        series = await self._find_series(request, with_expired=True)
        if not is_counter(series.key.name):
            problem = f"{series.key.name} is not a counter; the name of one ends in _total"
            raise requests.malformed_request_error(problem)
        rows = await self.writer.series.totals(
            series.id, "hour" if per == "hour" else "day", since, until, TOTALS_PAGE_MAX + 1
        )
        cursor = rows.pop().start if len(rows) > TOTALS_PAGE_MAX else 0
        return requests.as_json(TotalsPage(totals=tuple(rows), next=cursor))

    def _read_range(self, request: Request) -> DeletedRange | None:
        """Return the range to delete, or None for the whole series."""
        given = [key for key in RANGE_KEYS if key in request.query_params]
        if not given:
            return None
        if given == ["new_meter"] or not all(request.query_params[key] for key in given):
            raise requests.malformed_request_error("a range needs a time in since or until")
        since = requests.get_int_query_param(request, "since", 0)
        # Readings that arrive later must count.
        now = math.ceil(self.writer.clock())
        until = min(requests.get_int_query_param(request, "until", now), now)
        if since >= until:
            raise requests.malformed_request_error("since must be in the past, and before until")
        is_new_meter = bool(requests.get_int_query_param(request, "new_meter", 0))
        return DeletedRange(since, until, is_new_meter)

    async def _find_series(self, request: Request, *, with_expired: bool = False) -> StoredSeries:
        text = request.path_params["id"][:32]
        number = int(text) if text.isdecimal() else 0

        def find(candidates: Iterable[StoredSeries]) -> StoredSeries | None:
            return next((each for each in candidates if each.id == number), None)

        series = find(self.writer.series.database.series.values())
        if series is None and with_expired:
            expired = await self.writer.series.run_in_database(total_tables.read_expired_series)
            series = find(expired.values())
        if series is None or not self._may_read(request, series.key.source, series.node):
            raise requests.not_found(f"there is no series {text!r}")
        return series

    async def _select(self, request: Request, *, with_expired: bool) -> list[SeriesRow]:
        now = self.writer.clock()
        view = self.writer.state.view(now)
        rows = reachability.mark_unreachable(
            self.writer.series.rows(view, now),
            {name for name, each in view.statuses.items() if not each.is_reporting},
            has_broker=not self.writer.state.broker_problem,
        )
        if with_expired:  # a series may expire in between, and be in both
            expired = await self.writer.series.expired_rows(view, now)
            rows = list({row.id: row for row in (*rows, *expired)}.values())
        for name in FILTERS:
            if value := requests.get_query_param(request, name):
                rows = [row for row in rows if getattr(row, name) == value]
        if states := requests.get_query_param(request, "state"):
            rows = [row for row in rows if row.state in states.split(",")]
        return [row for row in rows if self._may_read(request, row.source, row.node)]

    def _may_read(self, request: Request, source: str, node: str) -> bool:
        ledger = self.writer.state.ledger
        return permissions.may_read_series(request.state.operator, source, node, ledger)
