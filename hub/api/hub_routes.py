"""The API routes about the hub itself: its identity, its followers and its broker."""

from http import HTTPStatus
from pathlib import Path

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.broker import BrokerChecks
from edge.api.hub import Hubs, HubWord
from edge.documents import schemas
from edge.errors import RequestError
from edge.install.release_store import HUB_STORE
from hub.api import requests
from hub.api.openapi import Route
from hub.api.permissions import Access
from hub.intake.writer import StateWriter
from hub.store.storage_status import read_storage_status


class ApiInfo(Struct, frozen=True, kw_only=True):
    """The hub's public addresses and version, as configured for the API."""

    url: str
    broker: str
    version: str
    dashboard: str = ""
    """URL of the shared dashboard, or "" if it is disabled."""
    packages: tuple[Path, ...] = ()
    """Folders with the device packages that the hub serves."""
    shared_port: int = 0


class HubRoutes(Struct):
    """The API routes that describe this hub and its followers."""

    writer: StateWriter
    info: ApiInfo

    @Route("GET /v1/hub", Access.PUBLIC, "The hub's identity, addresses and version", HubWord)
    async def get_hub_info(self, _request: Request) -> Response:
        state = self.writer.state
        return requests.as_json(
            HubWord(
                fleet=state.ledger.fleet,
                key=state.hub,
                ca=self.writer.identity.ca_pem.decode(),
                url=self.info.url,
                broker=self.info.broker,
                version=self.info.version,
                adopted=state.is_trusted_by_fleet,
                asks_for=state.recovery.summary,
                awaits_devices=self.writer.is_awaiting_devices,
                lacks_broker=bool(state.broker_problem),
                schema=schemas.newest_schema(),
                learns_names=True,
                box=self.writer.encrypted_private_keys,
                shared_port=self.info.shared_port,
                on_trial=HUB_STORE.running != HUB_STORE.current,
            )
        )

    @Route("GET /v1/hubs", Access.VIEW, "The leader hub and its followers", Hubs)
    async def list_hubs(self, _request: Request) -> Response:
        writer = self.writer
        storage = read_storage_status(writer.identity.folder, writer.database.write_error)
        return requests.as_json(Hubs(hubs=writer.hubs, storage=storage))


class BrokerRoutes(Struct):
    """The API route that tests the MQTT broker."""

    writer: StateWriter

    @Route(
        "POST /v1/broker/checks",
        Access.OPERATOR,
        "Test the MQTT broker; takes a few seconds",
        BrokerChecks,
        errors=(409,),
    )
    async def check_broker(self, _request: Request) -> Response:
        if not self.writer.queue.can_check_broker:
            problem = "cannot test the broker: it has not started; see the hub's log"
            raise RequestError(HTTPStatus.CONFLICT, "no-broker", problem)
        return requests.as_json(await self.writer.queue.check_broker())
