import json
from pathlib import Path

import msgspec
import pytest
from starlette.routing import Route

from edge.api import schemas
from hub.api import openapi
from hub.api.hub_routes import ApiInfo
from hub.api.routes import ROUTE_GROUPS, Api
from tests.support import asgi, offline_hub

PUBLIC = {
    ("/v1/hub", "get"),
    ("/v1/trust", "get"),
    ("/v1/revocation", "get"),
    ("/v1/restricted-keys", "get"),
    ("/v1/crl", "get"),
    ("/v1/documents", "post"),
    ("/v1/challenge", "get"),
    ("/v1/sessions", "post"),
    ("/v1/unlock", "post"),
    ("/v1/packages", "get"),
    ("/v1/packages/{name}", "get"),
    ("/metrics", "get"),  # takes an integration's token instead
    ("/openapi.json", "get"),
    ("/asyncapi.json", "get"),
}


@pytest.fixture
async def routes(tmp_path: Path) -> set[tuple[str, str]]:
    """The path and method of every route that the API serves."""
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        api = Api(writer, ApiInfo(url="", broker="", version="1"))
        return {
            (route.path, verb.lower())
            for route in api.app.routes
            if isinstance(route, Route)
            for verb in (route.methods or set()) - {"HEAD"}
        }


def described() -> set[tuple[str, str]]:
    """Return the path and method of every documented route."""
    return {
        (path, verb)
        for path, verbs in openapi.describe_paths(ROUTE_GROUPS).items()
        for verb in verbs
    }


async def test_serves_exactly_the_documented_routes(
    routes: set[tuple[str, str]],
) -> None:
    assert routes == described()


def test_every_schema_reference_resolves() -> None:
    document = openapi.openapi_document(ROUTE_GROUPS, "1")
    text = json.dumps(document)
    names = {part.partition('"')[0] for part in text.split("#/components/schemas/")[1:]}
    assert names <= set(document["components"]["schemas"])


def test_patterns_use_portable_anchors() -> None:
    """JavaScript rejects Python's own anchors for the start and end of a string."""
    text = json.dumps(openapi.openapi_document(ROUTE_GROUPS, "1"))
    patterns = [part.partition('"')[0] for part in text.split('"pattern": "')[1:]]
    assert patterns
    assert all(each[0] == "^" and each[-1] == "$" for each in patterns)


@pytest.mark.parametrize("path", ["/v1/nodes", "/v1/replicas", "/v1/counters"])
def test_private_routes_document_the_session_requirement(path: str) -> None:
    described_as = openapi.openapi_document(ROUTE_GROUPS, "1")["paths"][path]["get"]
    assert described_as["security"] == [{"session": []}]
    assert "401" in described_as["responses"]


def test_the_protocol_page_lists_every_path() -> None:
    page = (Path(__file__).parents[3] / "docs/internals/protocol.md").read_text()
    for path, _ in described():
        assert path.replace("{", "<").replace("}", ">") in page, path


async def test_all_but_the_public_routes_require_a_session(tmp_path: Path) -> None:
    """A wrong access level would expose fleet data."""
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        app = Api(writer, ApiInfo(url="", broker="", version="1")).app
        for path, verb in described():
            response = await asgi.send_request(app, verb.upper(), path)
            is_guarded = response.status == 401 and response.json["error"]["reason"] == "no-session"
            assert is_guarded == ((path, verb) not in PUBLIC), (path, verb)


def test_components_keep_the_names_that_generated_clients_use():
    components = openapi.openapi_document(ROUTE_GROUPS, "1")["components"]["schemas"]
    assert {"Error", "Problem", "HubWord", "LinkWish"} <= components.keys()


def test_the_fleets_telemetry_is_described_as_a_page_of_devices() -> None:
    document = openapi.openapi_document(ROUTE_GROUPS, "1")

    def fields(schema):
        return document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]["properties"]

    response = document["paths"]["/v1/telemetry"]["get"]["responses"]["200"]
    page = fields(response["content"]["application/json"]["schema"])
    assert page.keys() == {"nodes", "next"}
    assert "latest" in fields(page["nodes"]["items"])


def test_types_whose_schema_names_would_be_equal_are_refused() -> None:
    types = {name: msgspec.defstruct(name, [name.lower()]) for name in ("Thing", "ThingRow")}
    with pytest.raises(AssertionError):
        schemas.expand_schemas(types)


def test_types_of_one_name_in_different_modules_keep_their_own_schemas() -> None:
    types = {name: msgspec.defstruct("Thing", [name], module=name) for name in ("a", "b")}
    _, named = schemas.expand_schemas(types)
    assert sorted(each["required"] for each in named.values()) == [["a"], ["b"]]
