"""Property test: every response matches the OpenAPI description, and none is a server error.

Responses are decoded with the Python types behind the description, which is stricter than
validating them against the JSON schema.
"""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, envelope
from edge.documents import Session
from edge.util.rate_limit import RateLimit
from hub.api import openapi
from hub.api.hub_routes import ApiInfo
from hub.api.routes import ROUTE_GROUPS, Api
from tests.support import asgi, builders, offline_hub
from tests.support.asgi import AsgiResponse
from tests.support.builders import OPERATOR, Device, signed
from tests.support.metric_samples import metrics_message

NO_RATE_LIMIT = RateLimit(burst=1e9, per_second=1e9)
PATHS = openapi.describe_paths(ROUTE_GROUPS)
OPERATIONS = [(path, verb) for path, verbs in PATHS.items() for verb in verbs]
KNOWN = ("n1", "web", "1", "0", "prometheus", "cpu_percent", "deployment/", "9" * 17)
ANY_TEXT = st.text(st.characters(exclude_characters="/?#", codec="utf-8"), min_size=1)
VALUES = st.one_of(st.sampled_from(KNOWN), ANY_TEXT, st.integers().map(str))
WAITS = st.sampled_from(("0", "-1", "nan", "inf", "1e400", "x", "1e-9"))
BODIES = st.one_of(
    st.binary(max_size=200),
    st.sampled_from((signed(builders.revocation()), signed(builders.report(Device("n1"))))),
    st.lists(st.sampled_from((signed(builders.voucher()), b"{}"))).map(envelope.bundle),
    st.recursive(
        st.none() | st.booleans() | st.floats() | st.text(),
        lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    ).map(msgspec.json.encode),
)


@dataclass(slots=True)
class Hub:
    """A hub with a device, a deployment and an operator who is logged in."""

    runner: asyncio.Runner
    app: asgi.Application
    token: str

    def ask(self, verb: str, path: str, body: bytes, headers: dict[str, str]) -> AsgiResponse:
        return self.runner.run(asgi.send_request(self.app, verb, path, body, **headers))


@pytest.fixture(scope="module")
def hub(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hub]:
    """One hub for all requests; none of them may change it."""
    stack = AsyncExitStack()
    with asyncio.Runner() as runner:
        yield runner.run(_create_hub(tmp_path_factory.mktemp("hub"), runner, stack))
        runner.run(stack.aclose())


async def _create_hub(folder: Path, runner: asyncio.Runner, stack: AsyncExitStack) -> Hub:
    offline_hub.init_hub(folder)
    writer = await stack.enter_async_context(offline_hub.open_writer(folder))
    n1 = Device("n1")
    await offline_hub.adopt_and_enrol(writer, n1)
    await offline_hub.post(writer, signed(builders.deployment()), signed(builders.integration()))
    offline_hub.report(writer, n1)
    now = writer.clock()
    writer.history.record("n1", metrics_message({"cpu_percent": 1.0}, now), now)
    info = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")
    app = Api(writer, info, rate_limit=NO_RATE_LIMIT).app
    nonce = (await asgi.send_request(app, "GET", "/v1/challenge")).json["nonce"]
    answer = Session(fleet=builders.FLEET, nonce=nonce, hub=writer.identity.key.public)
    body = documents.sign(answer, OPERATOR)
    opened = await asgi.send_request(app, "POST", "/v1/sessions", body)
    return Hub(runner=runner, app=app, token=opened.json["token"])


@given(data=st.data(), call=st.sampled_from(OPERATIONS), has_session=st.booleans())
def test_every_response_matches_the_description(
    hub: Hub, data: st.DataObject, call: tuple[str, str], *, has_session: bool
) -> None:
    """Uses arbitrary parameters and bodies, with and without a session."""
    path, verb = call
    described = PATHS[path][verb]
    query, headers = {}, {}
    if has_session:
        headers["Authorization"] = f"Bearer {hub.token}"
    for each in described.get("parameters", ()):
        name = each["name"]
        value = data.draw(WAITS if name == "wait" else VALUES, label=name)
        if each["in"] == "path":
            path = path.replace(f"{{{name}}}", value.replace("/", "-"))
        elif each["in"] == "query" and data.draw(st.booleans()):
            query[name] = value
        elif each["in"] == "header":
            headers[name.replace("-", "_")] = quote(value)
    body = data.draw(BODIES) if "requestBody" in described else b""
    response = hub.ask(verb.upper(), f"{path}?{urlencode(query)}", body, headers)
    assert response.status < 500, response.body
    assert str(response.status) in described["responses"], (response.status, response.body)
    _check(described["responses"][str(response.status)], response)


def _check(described: dict[str, Any], response: AsgiResponse) -> None:
    """Assert that a response has the documented type for its status."""
    content = described.get("content", {})
    if not content:
        assert response.body == b""
        return
    ((kind, media),) = content.items()
    assert response.headers["content-type"].startswith(kind)
    if kind == "application/json":
        msgspec.json.decode(response.body, type=media["schema"], strict=True)
