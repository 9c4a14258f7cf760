from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from edge.documents import Scope
from edge.trust import Ledger
from hub.api.routes import Api, ApiInfo
from hub.intake.writer import StateWriter
from hub.keys import links
from tests.support import builders, desks
from tests.support.asgi import Answer
from tests.support.operators import Operator

HERE = "https://fleet.example.org"
WISH = b'{"name": "kitchen", "lasts": 3600}'


async def operator(desk: StateWriter, at: str = HERE) -> Operator:
    """Log in at a hub that shows its pages at an address."""
    found = Operator(desk, Api(desk, ApiInfo(url="", broker="", version="1", dashboard=at)))
    await found.log_in()
    return found


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[Operator]:
    """An operator, logged in."""
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path) as desk:
        await desks.founded(desk)
        yield await operator(desk)


def problem(answer: Answer) -> tuple[int, str]:
    """(status, reason) of a refusal."""
    return answer.status, answer.json["error"]["reason"]


async def test_a_link_is_made_listed_and_revoked(client: Operator) -> None:
    """Its secret is told once, and kept nowhere."""
    made = (await client.ask("POST", "/v1/links", WISH)).json
    head, _, secret = made["url"].rpartition("/")
    assert head == f"{HERE}/enter"
    kept = client.desk.get_meta(links.LINKS_KEY)
    assert secret not in kept
    assert links.find(links.parse(kept), secret)
    (row,) = (await client.ask("GET", "/v1/links")).json["links"]
    assert (row["name"], row["shows"]) == ("kitchen", "wall")
    assert secret not in str(row)
    assert (await client.ask("DELETE", "/v1/links/kitchen")).json == {"links": []}
    assert problem(await client.ask("DELETE", "/v1/links/kitchen")) == (404, "not-found")


async def test_links_outlive_the_hubs_process(client: Operator, tmp_path: Path) -> None:
    """A wall hangs for years."""
    await client.ask("POST", "/v1/links", WISH)
    async with desks.open_desk(tmp_path) as again:
        assert [each.name for each in links.parse(again.get_meta(links.LINKS_KEY))] == ["kitchen"]


async def test_a_name_is_used_once(client: Operator) -> None:
    """Or nobody knew which of two to revoke."""
    assert (await client.ask("POST", "/v1/links", WISH)).status == 200
    assert problem(await client.ask("POST", "/v1/links", WISH)) == (409, "conflict")


async def test_only_an_operator_makes_links(client: Operator) -> None:
    """Who may look lets nobody else look."""
    client.token = ""
    for verb, path in (("POST", "/v1/links"), ("GET", "/v1/links")):
        assert problem(await client.ask(verb, path, WISH)) == (401, "no-session")
    assert problem(await client.ask("DELETE", "/v1/links/kitchen")) == (401, "no-session")


@pytest.mark.parametrize(
    "wish", [b"", b"{", b"{}", b'{"name": "a b", "lasts": 1}', b'{"name": "a", "lasts": 0}']
)
async def test_a_wish_that_makes_no_sense_is_refused(client: Operator, wish: bytes) -> None:
    """With what is wrong in it."""
    assert problem(await client.ask("POST", "/v1/links", wish)) == (400, "malformed")


async def test_without_an_address_there_is_no_link(client: Operator) -> None:
    """The hub says what is missing."""
    lonely = await operator(client.desk, at="")
    answer = await lonely.ask("POST", "/v1/links", WISH)
    assert problem(answer) == (400, "no-dashboard")


def test_a_fleet_without_trust_has_no_links() -> None:
    """Before a hub was adopted."""
    assert links.valid_links((), Ledger(fleet="", anchor=""), 0.0) == ()


async def set_scope(desk: StateWriter, version: int, scope: Scope) -> Operator:
    """Have root give the operator bob a scope, and log bob in."""
    operators = (builders.operator(), builders.operator("bob", scope=scope))
    trust = desks.trust_for(desk.identity, version, operators=operators)
    assert (await desks.post(desk, builders.signed(trust))).status == 200
    bob = await operator(desk)
    await bob.log_in(builders.signing_key("bob"))
    return bob


async def test_a_scoped_operator_cannot_make_or_revoke_links(client: Operator) -> None:
    """A link shows every site."""
    await client.ask("POST", "/v1/links", WISH)
    bob = await set_scope(client.desk, 2, Scope(name="bob", sites=("lab",)))
    made = await bob.ask("POST", "/v1/links", b'{"name": "mine", "lasts": 60}')
    revoked = await bob.ask("DELETE", "/v1/links/kitchen")
    assert problem(made) == problem(revoked) == (403, "out-of-scope")
    assert [row["name"] for row in (await bob.get("/v1/links")).json["links"]] == ["kitchen"]


async def test_a_stored_link_of_a_scoped_operator_is_invalid(client: Operator) -> None:
    """An earlier release accepted it, or the operator got the scope later."""
    bob = await set_scope(client.desk, 2, Scope())
    assert (await bob.ask("POST", "/v1/links", WISH)).status == 200
    await set_scope(client.desk, 3, Scope(name="bob", sites=("lab",)))
    assert (await client.get("/v1/links")).json == {"links": []}


async def test_link_events_name_the_operator(client: Operator) -> None:
    """The event log is the only record of who shared the fleet's pages."""
    bob = await set_scope(client.desk, 2, Scope())
    await bob.ask("POST", "/v1/links", WISH)
    await client.ask("DELETE", "/v1/links/kitchen")
    events = [each for each in client.desk.backlog.events if each.kind == "link"]
    assert [each.operator for each in events] == ["bob", "operator"]
