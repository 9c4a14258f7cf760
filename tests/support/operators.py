"""An operator's API client for an in-process hub."""

from edge import documents
from edge.documents import Session
from edge.sealing import SigningKey
from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.intake.writer import StateWriter
from tests.support import asgi, builders
from tests.support.asgi import AsgiResponse

DASHBOARD_URL = "https://fleet.example.org"


class Operator:
    """Sends its session token once it has logged in."""

    def __init__(self, desk: StateWriter, api: Api) -> None:
        self.desk = desk
        self.api = api
        self.token = ""

    async def log_in(self, key: SigningKey = builders.OPERATOR) -> None:
        nonce = (await self.ask("GET", "/v1/challenge")).json["nonce"]
        me = self.desk.identity.key.public
        answer = Session(fleet=builders.FLEET, nonce=nonce, hub=me)
        sealed = documents.sign(answer, key)
        self.token = (await self.ask("POST", "/v1/sessions", sealed)).json["token"]

    async def ask(self, verb: str, path: str, body: bytes = b"", **headers: str) -> AsgiResponse:
        if self.token:
            headers = {"Authorization": f"Bearer {self.token}", **headers}
        return await asgi.send_request(self.api.app, verb, path, body, **headers)

    async def get(self, path: str, **headers: str) -> AsgiResponse:
        return await self.ask("GET", path, **headers)


async def operator(writer: StateWriter, at: str = DASHBOARD_URL) -> Operator:
    """Log in at a hub whose dashboard has this URL."""
    client = Operator(writer, Api(writer, ApiInfo(url="", broker="", version="1", dashboard=at)))
    await client.log_in()
    return client
