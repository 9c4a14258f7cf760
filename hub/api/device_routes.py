"""The API routes that list devices, their inventory and their metrics."""

from functools import partial

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.cost import Costs
from edge.api.inventory import InventoryPage
from edge.api.nodes import Nodes
from edge.api.telemetry import DeviceMetricsPage, Telemetry
from hub.api import inventory_rows, requests, rows, telemetry_rows
from hub.api.openapi import CURSOR_PARAM, LIMIT_PARAM, Route, query_param
from hub.api.permissions import Access
from hub.api.polling import DevicePaginator, LongPoller
from hub.intake.writer import StateWriter
from hub.store.state import FleetView


class DeviceRoutes(Struct):
    """The API routes that list devices. The paginated ones share one snapshot of the fleet."""

    writer: StateWriter
    poll: LongPoller
    pages: DevicePaginator

    @Route(
        "GET /v1/nodes",
        Access.VIEW,
        "List devices, sorted by name",
        Nodes,
        parameters=[LIMIT_PARAM, CURSOR_PARAM],
        is_polled=True,
    )
    async def list_devices(self, request: Request) -> Response:
        after = requests.get_query_param(request, "after")
        limit = requests.page_size(request)

        def fill(view: FleetView) -> Nodes:
            plan = partial(self.writer.state.plan_upgrade, view.statuses, self.writer.clock())
            return rows.with_reverted_upgrade(rows.paginate_devices(view, after, limit), view, plan)

        return await requests.long_poll(
            request, self.poll, lambda: self.pages.page(after, self.writer.clock(), fill)
        )

    @Route(
        "GET /v1/inventory",
        Access.VIEW,
        "The system and the images of each device in the operator's scope, sorted by name",
        InventoryPage,
        parameters=[LIMIT_PARAM, CURSOR_PARAM],
    )
    async def list_inventory(self, request: Request) -> Response:
        after = requests.get_query_param(request, "after")
        fill = partial(
            inventory_rows.paginate_inventory,
            operator_key=request.state.operator,
            after=after,
            limit=requests.page_size(request),
        )
        return requests.as_json(self.pages.page(after, self.writer.clock(), fill))

    @Route(
        "GET /v1/nodes/{name}/telemetry",
        Access.VIEW,
        "A device's metrics",
        Telemetry,
        parameters=[
            query_param(
                "keys", str, "comma-separated metric names for which to include 24-hour history"
            )
        ],
        is_polled=True,
    )
    async def get_device_metrics(self, request: Request) -> Response:
        name = request.path_params["name"]
        keys = requests.get_query_param(request, "keys")
        if name not in self.writer.state.ledger.names:
            raise requests.not_found(f"there is no device {name[:63]!r}")
        render = partial(telemetry_rows.device_metrics, self.writer.history, name, keys)
        return await requests.long_poll(request, self.poll, render)

    @Route(
        "GET /v1/telemetry",
        Access.VIEW,
        "The latest metrics of each device, sorted by device name",
        DeviceMetricsPage,
        parameters=[
            query_param("keys", str, "only these metrics, comma-separated"),
            LIMIT_PARAM,
            CURSOR_PARAM,
        ],
    )
    async def latest_metrics(self, request: Request) -> Response:
        after = requests.get_query_param(request, "after")
        keys = requests.get_query_param(request, "keys")
        history = self.writer.history
        limit = requests.page_size(request)

        def fill(view: FleetView) -> DeviceMetricsPage:
            return telemetry_rows.latest_metrics(view, history, keys, after, limit)

        return requests.as_json(self.pages.page(after, self.writer.clock(), fill))

    @Route("GET /v1/costs", Access.VIEW, "Network traffic and flash writes of each device", Costs)
    async def get_traffic_and_flash_writes(self, _request: Request) -> Response:
        history = self.writer.history
        traffic = self.writer.traffic
        view = self.writer.state.view(self.writer.clock())
        result = telemetry_rows.traffic_and_flash_rows(view, history, traffic)
        return requests.as_json(result)
