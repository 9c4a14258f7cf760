"""The API routes of application metrics."""

from dataclasses import dataclass
from http import HTTPStatus

from starlette.requests import Request
from starlette.responses import Response

from edge.api.series import PointRow, PointsPage, SeriesPage, SeriesRow
from edge.errors import RequestError
from edge.names import COUNTER_MAX, Counter
from hub.api import permissions, requests
from hub.api.openapi import Route, query_param
from hub.api.permissions import Access
from hub.intake.writer import StateWriter

SERIES_PAGE_MAX = 1000
POINTS_PAGE_MAX = 5000
FILTERS = ("deployment", "source", "sensor", "metric")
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
            query_param("after", Counter, "pagination cursor: start after this ID"),
            query_param("limit", Counter, "maximum number of series"),
        ],
    )
    async def list_series(self, request: Request) -> Response:
        after = requests.get_int_query_param(request, "after", 0)
        limit = requests.get_int_query_param(request, "limit", SERIES_PAGE_MAX)
        limit = min(max(limit, 1), SERIES_PAGE_MAX)
        rows = sorted((e for e in self._select(request) if e.id > after), key=lambda row: row.id)
        cursor = str(rows[limit - 1].id) if len(rows) > limit else ""
        return requests.as_json(SeriesPage(series=tuple(rows[:limit]), next=cursor))

    @Route(
        "DELETE /v1/series",
        Access.OPERATOR,
        "Delete series of one deployment or source with their history, and return them",
        SeriesPage,
        parameters=FILTER_PARAMS,
    )
    async def forget_series(self, request: Request) -> Response:
        if unknown := sorted(request.query_params.keys() - FILTERS):
            raise requests.malformed_request_error(f"unknown filter {unknown[0][:32]!r}")
        if not any(requests.get_query_param(request, each) for each in ("deployment", "source")):
            raise requests.malformed_request_error("name a deployment or a source")
        rows = self._select(request)
        ledger = self.writer.state.ledger
        if rows and not permissions.owns_deployment(
            request.state.operator, rows[0].deployment, ledger
        ):
            problem = f"{rows[0].deployment} is outside your scope; ask a fleet-wide operator"
            raise RequestError(HTTPStatus.FORBIDDEN, "out-of-scope", problem)
        await self.writer.series.forget(rows)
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
        series = self._find_series(request)
        points = await self.writer.series.points(series, since, until, step, POINTS_PAGE_MAX + 1)
        cursor = points.pop().at if len(points) > POINTS_PAGE_MAX else 0
        rows = tuple(PointRow(**point._asdict()) for point in points)
        return requests.as_json(PointsPage(points=rows, next=cursor))

    def _find_series(self, request: Request) -> int:
        text = request.path_params["id"][:32]
        number = int(text) if text.isdecimal() else 0
        for series in self.writer.series.database.series.values():
            if series.id == number and self._may_read(request, series.key.source, series.node):
                return number
        raise requests.not_found(f"there is no series {text!r}")

    def _select(self, request: Request) -> list[SeriesRow]:
        now = self.writer.clock()
        rows = self.writer.series.rows(self.writer.state.view(now), now)
        for name in FILTERS:
            if value := requests.get_query_param(request, name):
                rows = [row for row in rows if getattr(row, name) == value]
        if states := requests.get_query_param(request, "state"):
            rows = [row for row in rows if row.state in states.split(",")]
        return [row for row in rows if self._may_read(request, row.source, row.node)]

    def _may_read(self, request: Request, source: str, node: str) -> bool:
        ledger = self.writer.state.ledger
        return permissions.may_read_series(request.state.operator, source, node, ledger)
