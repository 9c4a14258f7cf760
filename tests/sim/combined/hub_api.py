"""The hub's real HTTP API, served from the state of the simulated hub."""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, cast

from edge import envelope
from edge.ctl.hub.http_client import HttpReply
from edge.documents import Document
from edge.sim import fleet
from edge.sim.hub import SimHub
from hub.api.routes import Api, ApiInfo
from hub.intake import bundles
from hub.intake.writer import BatchResponse, StateWriter
from hub.keys import authority
from hub.keys.identity import HubIdentity
from hub.store.database_thread import DatabaseThread
from tests.support import asgi

HUB_URL = "https://hub.example:8443"


class _EmptyDatabase:
    write_error = ""

    async def events(self, *_: object) -> tuple[()]:
        return ()


class _SimWriter(StateWriter):
    """Hands documents to the simulated hub, which has no database."""

    def __init__(self, hub: SimHub, folder: Path, on_accepted: Callable[[Document], None]) -> None:
        key = authority.generate_key()
        certificate = authority.create_ca_certificate(key, "hub", hub.now)
        identity = HubIdentity(
            folder=folder,
            key=fleet.signing_key("hub"),
            ca=authority.load_ca(certificate, key),
            ca_pem=certificate,
            server_key=b"",
            server=b"",
        )
        super().__init__(identity, cast("DatabaseThread", _EmptyDatabase()), lambda: hub.now, 0.0)
        self.state = hub.state
        self._is_stale = False
        self._hub = hub
        self._on_accepted = on_accepted

    async def submit(self, body: bytes, *_: str, **__: str) -> BatchResponse:
        batch = self._hub.apply_documents(envelope.unbundle(body))
        for accepted in batch.accepted_documents:
            self._on_accepted(accepted.document)
        results = tuple(map(bundles.to_api_result, batch.verdicts))
        return BatchResponse(results=results, status=bundles.http_status(batch.first_refusal))


class SimApi:
    """Answers requests at once, without a network."""

    def __init__(self, hub: SimHub, folder: Path, on_accepted: Callable[[Document], None]) -> None:
        info = ApiInfo(url=HUB_URL, broker="", version="simulated")
        self._app = Api(_SimWriter(hub, folder, on_accepted), info).app
        self._loop = asyncio.new_event_loop()

    def request(self, method: str, path: str, body: bytes, headers: Mapping[str, Any]) -> HttpReply:
        request = asgi.send_request(self._app, method, path, body, **headers)
        response = self._loop.run_until_complete(request)
        return HttpReply(status=response.status, body=response.body, headers=response.headers)

    def close(self) -> None:
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()
