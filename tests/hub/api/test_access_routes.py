from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.documents import Scope
from edge.trust import Ledger
from hub.intake.writer import StateWriter
from hub.keys import links
from tests.support import builders, offline_hub
from tests.support.asgi import AsgiResponse
from tests.support.operators import DASHBOARD_URL, Operator, operator

LINK_REQUEST = b'{"name": "kitchen", "lasts": 3600}'


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[Operator]:
    """An operator, logged in."""
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer)
        yield await operator(writer)


def problem(answer: AsgiResponse) -> tuple[int, str]:
    """Return the status and reason of an error response."""
    return answer.status, answer.json["error"]["reason"]


async def test_creates_lists_and_revokes_a_link(client: Operator) -> None:
    """The secret is returned once and never stored."""
    created = (await client.ask("POST", "/v1/links", LINK_REQUEST)).json
    head, _, secret = created["url"].rpartition("/")
    assert head == f"{DASHBOARD_URL}/enter"
    stored = client.desk.get_db_metadata(links.SHARE_LINKS_DB_KEY)
    assert secret not in stored
    assert links.find_share_link(links.decode_share_links(stored), secret)
    (row,) = (await client.ask("GET", "/v1/links")).json["links"]
    assert (row["name"], row["shows"]) == ("kitchen", "wall")
    assert secret not in str(row)
    assert (await client.ask("DELETE", "/v1/links/kitchen")).json == {"links": []}
    assert problem(await client.ask("DELETE", "/v1/links/kitchen")) == (404, "not-found")


async def test_changes_the_series_of_one_link_and_nothing_else(client: Operator) -> None:
    await client.ask("POST", "/v1/links", LINK_REQUEST)
    await client.ask("POST", "/v1/links", b'{"name": "lobby", "lasts": 60}')
    kitchen, lobby = client.desk.share_links
    assert (await client.ask("PUT", "/v1/links/kitchen/series", b'{"series": ["a"]}')).status == 200
    assert client.desk.share_links == (replace(kitchen, series=("a",)), lobby)
    for name, body, status in (("x", b'{"series": []}', 404), ("lobby", b"{}", 400)):
        assert (await client.ask("PUT", f"/v1/links/{name}/series", body)).status == status


async def test_links_survive_a_restart(client: Operator, tmp_path: Path) -> None:
    await client.ask("POST", "/v1/links", LINK_REQUEST)
    async with offline_hub.open_writer(tmp_path) as again:
        assert [
            each.name
            for each in links.decode_share_links(again.get_db_metadata(links.SHARE_LINKS_DB_KEY))
        ] == ["kitchen"]


async def test_rejects_a_duplicate_link_name(client: Operator) -> None:
    assert (await client.ask("POST", "/v1/links", LINK_REQUEST)).status == 200
    assert problem(await client.ask("POST", "/v1/links", LINK_REQUEST)) == (409, "conflict")


async def test_link_routes_require_a_session(client: Operator) -> None:
    client.token = ""
    for verb, path in (("POST", "/v1/links"), ("GET", "/v1/links")):
        assert problem(await client.ask(verb, path, LINK_REQUEST)) == (401, "no-session")
    assert problem(await client.ask("DELETE", "/v1/links/kitchen")) == (401, "no-session")


@pytest.mark.parametrize(
    "body", [b"", b"{", b"{}", b'{"name": "a b", "lasts": 1}', b'{"name": "a", "lasts": 0}']
)
async def test_rejects_a_malformed_link_request(client: Operator, body: bytes) -> None:
    assert problem(await client.ask("POST", "/v1/links", body)) == (400, "malformed")


async def test_cannot_create_a_link_while_the_dashboard_is_disabled(client: Operator) -> None:
    without_dashboard = await operator(client.desk, at="")
    answer = await without_dashboard.ask("POST", "/v1/links", LINK_REQUEST)
    assert problem(answer) == (400, "no-dashboard")


def test_no_link_is_valid_before_the_hub_is_adopted() -> None:
    assert links.valid_share_links((), Ledger(fleet="", anchor=""), 0.0) == ()


async def set_scope(writer: StateWriter, version: int, scope: Scope) -> Operator:
    """Have root give the operator bob a scope, and log bob in."""
    operators = (builders.operator(), builders.operator("bob", scope=scope))
    trust = offline_hub.trust_for(writer.identity, version, operators=operators)
    assert (await offline_hub.post(writer, builders.signed(trust))).status == 200
    bob = await operator(writer)
    await bob.log_in(builders.signing_key("bob"))
    return bob


async def test_a_scoped_operator_cannot_make_or_revoke_links(client: Operator) -> None:
    """A link shows every site."""
    await client.ask("POST", "/v1/links", LINK_REQUEST)
    bob = await set_scope(client.desk, 2, Scope(name="bob", sites=("lab",)))
    created = await bob.ask("POST", "/v1/links", b'{"name": "mine", "lasts": 60}')
    revoked = await bob.ask("DELETE", "/v1/links/kitchen")
    changed = await bob.ask("PUT", "/v1/links/kitchen/series", b'{"series": []}')
    assert problem(created) == problem(revoked) == problem(changed) == (403, "out-of-scope")
    assert [row["name"] for row in (await bob.get("/v1/links")).json["links"]] == ["kitchen"]


async def test_a_stored_link_of_a_scoped_operator_is_invalid(client: Operator) -> None:
    """An earlier release accepted it, or the operator got the scope later."""
    bob = await set_scope(client.desk, 2, Scope())
    assert (await bob.ask("POST", "/v1/links", LINK_REQUEST)).status == 200
    await set_scope(client.desk, 3, Scope(name="bob", sites=("lab",)))
    assert (await client.get("/v1/links")).json == {"links": []}


async def test_link_events_name_the_operator(client: Operator) -> None:
    """The event log is the only record of who shared the fleet's pages."""
    bob = await set_scope(client.desk, 2, Scope())
    await bob.ask("POST", "/v1/links", LINK_REQUEST)
    await client.ask("DELETE", "/v1/links/kitchen")
    events = [each for each in client.desk.backlog.events if each.kind == "link"]
    assert [each.operator for each in events] == ["bob", "operator"]
