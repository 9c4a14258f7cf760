import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from edge import documents, envelope
from edge.documents import Scope, Session
from edge.errors import StoreError
from edge.rate_limit import RateLimit
from edge.sealing import SigningKey
from hub.api import requests, routes
from hub.api.routes import Api, ApiInfo
from hub.intake.writer import StateWriter
from hub.store.records import WriteBatch
from tests.support import asgi, builders, desks
from tests.support.asgi import Answer
from tests.support.builders import OPERATOR, Device, signed
from tests.support.desks import CODE
from tests.support.figures import told

N1, N2 = Device("n1"), Device("n2")
FLOOD = RateLimit(burst=20, per_second=0)
WORD = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")
PRIVATE = (
    "/v1/nodes",
    "/v1/nodes/n1/telemetry",
    "/v1/telemetry",
    "/v1/costs",
    "/v1/replicas",
    "/v1/deployments",
    "/v1/deployments/web",
    "/v1/deployments/web/revisions",
    "/v1/deployments/web/revisions/1",
    "/v1/rollouts/web",
    "/v1/documents",
    "/v1/neighbours",
    "/v1/vouchers",
    "/v1/events",
    "/v1/alerts",
    "/v1/counters",
)


class Client:
    """An operator in front of a hub."""

    def __init__(self, desk: StateWriter) -> None:
        self.desk = desk
        self.api = Api(desk, WORD, rate_limit=FLOOD)
        self.token = ""

    async def get(self, path: str, **headers: str) -> Answer:
        if self.token:
            headers = {"Authorization": f"Bearer {self.token}", **headers}
        return await asgi.ask(self.api.app, "GET", path, **headers)

    async def submit(self, path: str, body: bytes, **headers: str) -> Answer:
        return await asgi.ask(self.api.app, "POST", path, body, **headers)

    async def recover_documents(self, *envelopes: bytes, **headers: str) -> Answer:
        return await self.submit("/v1/documents", envelope.bundle(envelopes), **headers)

    async def open_session(self, key: SigningKey = OPERATOR) -> None:
        nonce = (await self.get("/v1/challenge")).json["nonce"]
        me = self.desk.identity.key.public
        answer = Session(fleet=builders.FLEET, nonce=nonce, hub=me)
        found = await self.submit("/v1/sessions", documents.sign(answer, key))
        self.token = found.json["token"]


@pytest.fixture
async def fresh(tmp_path: Path) -> AsyncIterator[Client]:
    """A hub that belongs to nobody."""
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path) as desk:
        yield Client(desk)


@pytest.fixture
async def client(fresh: Client) -> Client:
    """An operator of a hub with n1 and n2, logged in."""
    await desks.founded(fresh.desk, N1, N2)
    await fresh.open_session()
    return fresh


def problem(answer: Answer) -> tuple[int, str]:
    """(status, reason) of a refusal."""
    return answer.status, answer.json["error"]["reason"]


async def test_a_hub_says_who_it_is_to_anybody(fresh: Client) -> None:
    """Before and after it was adopted."""
    before = (await fresh.get("/v1/hub")).json
    assert (before["adopted"], before["fleet"]) == (False, "")
    assert before["key"] == fresh.desk.identity.key.public
    assert before["ca"].startswith("-----BEGIN CERTIFICATE")
    await desks.founded(fresh.desk)
    after = (await fresh.get("/v1/hub")).json
    assert (after["adopted"], after["fleet"]) == (True, "shop")
    assert (after["url"], after["broker"]) == ("https://hub:8443", "mqtts://hub")


async def test_the_code_adopts_over_https(fresh: Client) -> None:
    """In a header of its own."""
    trust = signed(desks.trust_for(fresh.desk.identity))
    assert (await fresh.recover_documents(trust)).status == 403
    assert (await fresh.recover_documents(trust, Tutti_Adoption=CODE)).status == 200


async def test_trust_is_everybodys(client: Client) -> None:
    """A device begins with it."""
    everything = await asgi.ask(client.api.app, "GET", "/v1/trust")
    assert len(envelope.unbundle(everything.body)) == 1
    newer = await client.get("/v1/trust?since=1")
    assert envelope.unbundle(newer.body) == ()


async def test_reading_needs_a_session(client: Client) -> None:
    """No token, another's token, the token in another scheme."""
    for number, path in enumerate(PRIVATE):
        for headers in (
            {},
            {"Authorization": "Bearer x"},
            {"Authorization": f"Basic {client.token}"},
        ):
            answer = await asgi.ask(
                client.api.app, "GET", path, address=f"10.0.1.{number}", **headers
            )
            assert problem(answer) == (401, "no-session"), path
            assert answer.headers["www-authenticate"] == "Bearer"


async def test_another_verb_is_told_which_there_are(client: Client) -> None:
    """As every HTTP client expects it."""
    answer = await asgi.ask(client.api.app, "DELETE", "/v1/documents")
    assert problem(answer) == (405, "refused")
    assert answer.headers["allow"] == "GET, HEAD, POST"


async def test_a_session_is_an_operators(client: Client) -> None:
    """A stranger's signature opens none, and it is counted."""
    nonce = (await client.get("/v1/challenge")).json["nonce"]
    me = client.desk.identity.key.public
    answer = Session(fleet=builders.FLEET, nonce=nonce, hub=me)
    forged = documents.sign(answer, builders.STRANGER)
    assert problem(await client.submit("/v1/sessions", forged)) == (403, "not-authorised")
    assert client.desk.backlog.counters["message: not-authorised"] == 1


async def test_a_bundle_is_answered_document_by_document(client: Client) -> None:
    """Up to the first refusal, whose status is the answer's."""
    forged = signed(builders.deployment("x"), builders.STRANGER)
    answer = await client.recover_documents(signed(builders.deployment()), forged)
    assert answer.status == 403
    assert [each["result"] for each in answer.json["results"]] == ["accepted", "refused"]


async def test_a_member_is_answered_with_its_certificate(client: Client) -> None:
    """Again, if it asks again."""
    first = await client.recover_documents(signed(builders.member(Device("n3"))))
    again = await client.recover_documents(signed(builders.member(Device("n3"))))
    (accepted,), (known,) = first.json["results"], again.json["results"]
    assert (accepted["result"], known["result"]) == ("accepted", "known")
    assert accepted["certificate"] == known["certificate"] != ""


async def test_nodes_are_listed_page_by_page(client: Client) -> None:
    """By name; the last page leads nowhere."""
    first = (await client.get("/v1/nodes?limit=1")).json
    second = (await client.get(f"/v1/nodes?limit=1&after={first['next']}")).json
    assert [first["nodes"][0]["name"], second["nodes"][0]["name"]] == ["n1", "n2"]
    assert (first["next"], second["next"]) == ("n1", "")


async def test_figures_are_of_all_devices_and_as_few_as_are_asked_for(client: Client) -> None:
    """Also of one that told nothing; `edgectl top` asks once for a thousand."""
    now = client.desk.clock()
    client.desk.history.record("n1", told({"temp_c": 40.0, "cpu_percent": 3.0}, now), now)
    first = (await client.get("/v1/telemetry?limit=1&keys=temp_c,none")).json
    assert [(each["node"], each["latest"]) for each in first["nodes"]] == [("n1", {"temp_c": 40.0})]
    second = (await client.get(f"/v1/telemetry?after={first['next']}")).json
    assert [(each["node"], each["at"]) for each in second["nodes"]] == [("n2", 0.0)]
    assert second["next"] == ""


async def deploy(client: Client) -> None:
    """Web, on n1."""
    desks.report(client.desk, N1)
    assert (await client.recover_documents(signed(builders.deployment()))).status == 200


async def test_replicas_and_deployments_are_shown(client: Client) -> None:
    """What `edgectl ps` and `edgectl deploy` print."""
    await deploy(client)
    rows = (await client.get("/v1/replicas?deployment=web")).json["replicas"]
    assert [(row["replica"], row["node"], row["state"]) for row in rows] == [
        ("web.1", "n1", "waiting")
    ]
    assert (await client.get("/v1/replicas?deployment=other")).json == {"replicas": []}
    status = (await client.get("/v1/deployments/web")).json
    assert status["expected"] == [{"slot": "web/web.1", "node": "n1", "term": 1}]
    lines = (await client.get("/v1/deployments")).json["deployments"]
    assert [(each["name"], each["healthy"]) for each in lines] == [("web", 0)]


async def test_what_never_was_is_not_found(client: Client) -> None:
    """Nor what could not have a name."""
    for name in ("nothing", "%2e%2e", "A"):
        answer = await client.get(f"/v1/deployments/{name}")
        assert problem(answer) == (404, "not-found"), name


async def test_what_did_not_change_is_not_sent_again(client: Client) -> None:
    """A poll costs a few bytes."""
    first = await client.get("/v1/nodes")
    again = await client.get("/v1/nodes", If_None_Match=first.headers["etag"])
    assert (again.status, again.body) == (304, b"")
    desks.report(client.desk, N1)
    changed = await client.get("/v1/nodes", If_None_Match=first.headers["etag"])
    assert changed.status == 200


async def test_a_long_poll_ends_with_the_change(client: Client) -> None:
    """As soon as a device reports."""
    await deploy(client)
    first = await client.get("/v1/deployments/web")
    tag = first.headers["etag"]
    async with asyncio.timeout(5), asyncio.TaskGroup() as tasks:
        asked = tasks.create_task(client.get("/v1/deployments/web?wait=30", If_None_Match=tag))
        await asyncio.sleep(0.01)
        running = builders.status("web/web.1")
        desks.report(client.desk, N1, 2, replicas=(running,))
    assert asked.result().json["replicas"][0]["healthy"]


def names(answer: Answer) -> list[str]:
    """The names in a bundle of documents that have one."""
    opened = (builders.opened(each)[0] for each in envelope.unbundle(answer.body))
    return [str(getattr(each, "name", "")) for each in opened]


async def test_documents_are_served_by_prefix(client: Client) -> None:
    """For whoever judges them itself."""
    found = await client.get("/v1/documents?prefix=member/")
    assert set(names(found)) == {"n1", "n2"}
    assert "tutti-next" not in found.headers


async def test_an_operator_of_one_site_sees_what_runs_on_all(client: Client) -> None:
    """Its plan has to know whose ports are taken, and what is left of memory."""
    await client.recover_documents(signed(builders.deployment()))
    narrow = Scope(name="seven", sites=("store-7",))
    everybody = (builders.operator(), builders.operator("seven", scope=narrow))
    trust = desks.trust_for(client.desk.identity, version=2, operators=everybody)
    assert (await client.recover_documents(signed(trust))).status == 200
    await client.open_session(builders.signing_key("seven"))
    assert names(await client.get("/v1/documents?prefix=deployment/")) == ["web"]


async def test_a_long_list_of_documents_has_pages(client: Client) -> None:
    """Each of them a bundle."""
    big = {"env": {f"k{n}": "x" * 4096 for n in range(40)}}
    for number in range(6):
        name = f"d{number}"
        work = builders.workload(name, **big)
        await client.recover_documents(signed(builders.deployment(name, workloads=(work,))))
    seen: list[str] = []
    after = ""
    while True:
        page = await client.get(f"/v1/documents?prefix=deployment/&after={after}")
        seen += names(page)
        after = page.headers.get("tutti-next", "")
        if not after:
            break
    assert seen == [f"d{number}" for number in range(6)]


async def test_events_are_followed_by_number(client: Client) -> None:
    """The newest first time, what comes after it from then on."""
    await client.desk.flush()
    events = (await client.get("/v1/events?limit=3")).json["events"]
    assert len(events) == 3
    last = events[-1]["id"]
    async with asyncio.timeout(5), asyncio.TaskGroup() as tasks:
        asked = tasks.create_task(client.get(f"/v1/events?after={last}&wait=30"))
        await asyncio.sleep(0.01)
        client.desk.emit_event("kind", "subject", "text")
        await client.desk.flush()
    assert [each["text"] for each in asked.result().json["events"]] == ["text"]


async def test_events_can_be_read_from_the_first(client: Client) -> None:
    """A program that pages from 0 misses none."""
    await client.desk.flush()
    everything = (await client.get("/v1/events")).json["events"]
    seen: list[int] = []
    last = 0
    while page := (await client.get(f"/v1/events?after={last}&limit=2")).json["events"]:
        seen += [each["id"] for each in page]
        last = seen[-1]
    assert seen == [each["id"] for each in everything]
    assert len(seen) > 2


async def test_vouchers_and_counters_are_shown(client: Client) -> None:
    """For `edgectl doctor`."""
    assert (await client.get("/v1/vouchers")).json["vouchers"][0]["used"] == 2
    await client.recover_documents(signed(builders.deployment(), builders.STRANGER))
    counters = (await client.get("/v1/counters")).json["counters"]
    assert counters == {"deployment: not-authorised": 1}


async def test_a_question_that_makes_no_sense_is_refused(client: Client) -> None:
    """By name, like everything."""
    for path in (
        "/v1/nodes?limit=x",
        "/v1/nodes?limit=-1",
        "/v1/trust?since=99999999999999999999",
        "/v1/events?after=%D9%A3",
        "/v1/events?wait=nan",
    ):
        assert problem(await client.get(path)) == (400, "malformed"), path
    for path in ("/v1/nothing", "/"):
        assert problem(await client.get(path)) == (404, "not-found"), path


async def test_too_large_a_body_is_not_read(client: Client) -> None:
    """Not to its end."""
    answer = await client.submit("/v1/documents", b" " * (envelope.BUNDLE_MAX + 1))
    assert problem(answer) == (413, "too-large")
    answer = await client.submit("/v1/sessions", b" " * (routes.SESSION_MAX + 1))
    assert problem(answer) == (413, "too-large")


async def test_a_flood_of_forgeries_is_stopped_at_its_address(client: Client) -> None:
    """Others, and what is accepted, go on."""
    forged = signed(builders.member(N1), builders.STRANGER)
    statuses = set()
    while (answer := await client.recover_documents(forged)).status != 429:
        statuses.add(answer.status)
    assert statuses == {403}
    assert problem(answer) == (429, "too-many")
    body = envelope.bundle([signed(builders.deployment())])
    other = await asgi.ask(client.api.app, "POST", "/v1/documents", body, address="10.0.0.2")
    assert other.status == 200


async def test_slow_bodies_hold_a_bounded_share_of_memory(client: Client) -> None:
    """Those of one address; what a device joins with passes all the same."""
    client.api = Api(client.desk, WORD, rate_limit=RateLimit(burst=99, per_second=0))
    app, large, rest = client.api.app, b" " * envelope.BUNDLE_MAX, asyncio.Event()
    most = routes.BODIES_PER_CLIENT_MAX // (envelope.BUNDLE_MAX - 2 * requests.QUOTA_FREE_BYTES)
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        slow = [
            tasks.create_task(asgi.ask(app, "POST", "/v1/documents", large, rest=rest))
            for _ in range(2 * most)
        ]
        while sum(not each.done() for each in slow) > most:  # noqa: ASYNC110
            await asyncio.sleep(0)
        assert {problem(each.result()) for each in slow if each.done()} == {(503, "busy")}
        assert (await client.recover_documents(signed(builders.member(N1)))).status == 200
        other = await asgi.ask(app, "POST", "/v1/documents", large, address="10.0.0.2")
        assert other.status == 400
        rest.set()
    again = await client.submit("/v1/documents", large)
    assert again.status == 400


async def test_reads_without_a_session_are_limited(client: Client) -> None:
    """Whoever guesses tokens has 200 guesses at once; whoever has one goes on."""
    app, guess = client.api.app, {"Authorization": "Bearer x"}
    right = {"Authorization": f"Bearer {client.token}"}
    for number, path in enumerate(PRIVATE):
        mine, other = f"10.0.1.{number}", f"10.0.2.{number}"
        seen = [(await asgi.ask(app, "GET", path, address=mine, **guess)).status for _ in range(30)]
        assert set(seen) == {401, 429}, path
        assert seen == sorted(seen)
        known = await asgi.ask(app, "GET", "/v1/nodes", address=mine, **right)
        assert known.status == 200
        answer = await asgi.ask(app, "GET", path, address=other)
        assert problem(answer) == (401, "no-session")


async def test_a_full_disk_is_told(client: Client) -> None:
    """Nothing was changed; trying again may help."""
    store = client.desk.database._store  # noqa: SLF001 - the disk is what fails

    def full(batch: WriteBatch) -> None:
        raise StoreError(f"cannot write {len(batch.documents)}: the disk is full")

    store.commit = full
    answer = await client.recover_documents(signed(builders.deployment()))
    assert problem(answer) == (503, "not-stored")


async def test_the_description_is_served(fresh: Client) -> None:
    """To machines, without a session."""
    assert (await fresh.get("/openapi.json")).json["openapi"] == "3.1.0"


async def test_a_rollout_is_followed_like_a_deployment(client: Client) -> None:
    """404 for what is not there."""
    await client.recover_documents(signed(builders.deployment()))
    answer = await client.get("/v1/rollouts/web")
    assert (answer.status, answer.json["phase"]) == (200, "idle")
    again = await client.get("/v1/rollouts/web", If_None_Match=answer.headers["etag"])
    assert again.status == 304
    for name in ("other", "NOT-A-NAME"):
        assert problem(await client.get(f"/v1/rollouts/{name}")) == (404, "not-found")


async def test_versions_are_listed_and_served_as_they_were_signed(client: Client) -> None:
    """For whoever undoes a change."""
    first = signed(builders.deployment())
    await client.recover_documents(first, signed(builders.deployment(version=2)))
    listed = await client.get("/v1/deployments/web/revisions")
    assert [each["version"] for each in listed.json] == [1, 2]
    assert (await client.get("/v1/deployments/web/revisions/1")).body == first
    odd = ("x", "3", "1234567890123456x", "1" * 5_000)
    for path in ("other/revisions", *(f"web/revisions/{each}" for each in odd)):
        answer = await client.get(f"/v1/deployments/{path}")
        assert problem(answer) == (404, "not-found")


async def test_what_a_device_measured(client: Client) -> None:
    """A day of what was asked for, and 404 for what is no device."""
    now = client.desk.clock()
    client.desk.history.record("n1", told({"temp_c": 41.5}, now), now)
    found = (await client.get("/v1/nodes/n1/telemetry?keys=temp_c")).json
    assert found["latest"] == {"temp_c": 41.5}
    assert [each["last"] for each in found["series"]["temp_c"]] == [41.5]
    assert (await client.get("/v1/nodes/n2/telemetry")).json["latest"] == {}
    assert problem(await client.get("/v1/nodes/n3/telemetry")) == (404, "not-found")
