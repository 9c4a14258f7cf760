import json
from pathlib import Path

import pytest
from starlette.routing import Route

from hub.api import openapi
from hub.api.routes import Api, ApiInfo
from tests.support import desks

SECRET = {"401"}


@pytest.fixture
async def routes(tmp_path: Path) -> set[tuple[str, str]]:
    """(path, verb) of every route there is."""
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path) as desk:
        api = Api(desk, ApiInfo(url="", broker="", version="1"))
        return {
            (route.path, verb.lower())
            for route in api.app.routes
            if isinstance(route, Route)
            for verb in (route.methods or set()) - {"HEAD"}
        }


def described() -> set[tuple[str, str]]:
    """(path, verb) of everything that is written down."""
    return {(path, verb) for path, verbs in openapi.PATHS.items() for verb in verbs}


async def test_every_route_is_described_and_every_description_is_a_route(
    routes: set[tuple[str, str]],
) -> None:
    """Neither may go on without the other."""
    assert routes == described()


def test_every_reference_leads_somewhere() -> None:
    """A generator of clients would stumble."""
    whole = openapi.describe("1")
    text = json.dumps(whole)
    names = {part.partition('"')[0] for part in text.split("#/components/schemas/")[1:]}
    assert names <= set(whole["components"]["schemas"])


def test_patterns_are_what_other_languages_read() -> None:
    """Python has marks of its own for begin and end, which JavaScript refuses."""
    text = json.dumps(openapi.describe("1"))
    patterns = [part.partition('"')[0] for part in text.split('"pattern": "')[1:]]
    assert patterns
    assert all(each[0] == "^" and each[-1] == "$" for each in patterns)


@pytest.mark.parametrize("path", ["/v1/nodes", "/v1/replicas", "/v1/counters"])
def test_what_needs_a_session_says_so(path: str) -> None:
    """And what answer comes without one."""
    described_as = openapi.describe("1")["paths"][path]["get"]
    assert described_as["security"] == [{"session": []}]
    assert set(described_as["responses"]) >= SECRET


def test_the_protocol_page_lists_every_path() -> None:
    """For people."""
    page = (Path(__file__).parents[3] / "docs/protocol.md").read_text()
    for path, _ in described():
        assert path.replace("{", "<").replace("}", ">") in page, path
