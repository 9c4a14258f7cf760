"""The hub carries calls, says who calls whom, and refuses what leads nowhere."""

import asyncio
import base64
import json

import pytest

from edge import documents
from edge.documents import Session, schemas
from edge.mqtt.events import MqttMessage
from edge.remote import frames
from edge.remote.frames import CallFrame
from hub.api.routes import Api, ApiInfo
from tests.support import asgi, desks
from tests.support.builders import FLEET, OPERATOR, Device

N1 = Device("n1")
CALL = bytes(range(16))
AT_N1 = "/v1/nodes/n1/calls"
WORD = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")
NEW = schemas.encode_capabilities(schemas.newest_schema())


@pytest.fixture
async def desk(tmp_path):
    """A hub that n1 reported to."""
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path) as opened:
        await desks.founded(opened, N1)
        desks.report(opened, N1, schemas=NEW)
        yield opened


@pytest.fixture
async def ask(desk):
    """Ask with an operator's session."""
    app = Api(desk, WORD).app
    nonce = (await asgi.ask(app, "GET", "/v1/challenge")).json["nonce"]
    answer = Session(fleet=FLEET, nonce=nonce, hub=desk.identity.key.public)
    signed = documents.sign(answer, OPERATOR)
    token = (await asgi.ask(app, "POST", "/v1/sessions", signed)).json["token"]

    async def asked(verb, path, *sent, token=token):
        shown = [base64.b64encode(each).decode() for each in sent]
        body = json.dumps({"frames": shown}).encode() if sent else b""
        return await asgi.ask(app, verb, path, body, Authorization=f"Bearer {token}")

    return asked


def frame(kind=frames.GREETING, call=CALL):
    """Return a frame as an operator's program or a device makes it."""
    return frames.encode(CallFrame(call=call, kind=kind, content=b"?"))


def reason(answer):
    """Return how a request was refused."""
    return answer.status, answer.json["error"]["reason"]


async def test_a_call_goes_there_and_back(desk, ask):
    """And nothing comes twice."""
    assert (await ask("POST", AT_N1, frame())).json == {"frames": 1}
    outgoing = desk.calls.to_devices.get_nowait()
    assert (outgoing.node, outgoing.frame) == ("n1", frame())
    waiting = asyncio.ensure_future(ask("GET", f"{AT_N1}/{CALL.hex()}?wait=30"))
    await asyncio.sleep(0)
    desk.calls.put("n1", frame(frames.INTRODUCTION))
    found = (await waiting).json
    assert [base64.b64decode(e) for e in found["frames"]] == [frame(2)]
    after = await ask("GET", f"{AT_N1}/{CALL.hex()}?after={found['last']}")
    assert after.json == {"frames": [], "last": 1}


async def test_the_hub_notes_who_calls(desk, ask):
    """It cannot know what for."""
    await ask("POST", AT_N1, frame())
    await desk.flush()
    events = await desk.database.events(None, 5)
    assert ("call", "n1") in {(each.kind, each.subject) for each in events}
    assert any(each.text.startswith("operator opened a remote call") for each in events)


async def test_a_device_that_went_away_is_said_to_be(desk, ask):
    """At once, not after a minute."""
    await ask("POST", AT_N1, frame())
    topic = f"edge/v1/{FLEET}/nodes/n1/status"
    desk.handle_message(MqttMessage(topic=topic, payload=b'{"state":"offline"}', retain=False))
    for verb, path, *sent in (
        ("POST", AT_N1, frame(frames.SEALED)),
        ("GET", f"{AT_N1}/{CALL.hex()}?wait=30"),
    ):
        assert reason(await ask(verb, path, *sent)) == (409, "not-connected")


async def test_an_older_device_is_not_asked_for_what_it_cannot(desk, ask):
    """It would never answer."""
    desks.report(desk, N1, seq=2, schemas=("4",))
    assert reason(await ask("POST", AT_N1, frame())) == (409, "too-old")


@pytest.mark.parametrize(
    ("verb", "path", "sent", "expected"),
    [
        ("POST", "/v1/nodes/n9/calls", (frame(),), (404, "not-found")),
        ("POST", AT_N1, (b"?",), (400, "malformed")),
        ("POST", AT_N1, (), (400, "malformed")),
        ("POST", AT_N1, (frame(),) * 65, (400, "malformed")),
        ("POST", AT_N1, (frame(frames.SEALED),), (404, "no-call")),
        ("GET", f"{AT_N1}/{CALL.hex()}", (), (404, "no-call")),
        ("GET", f"{AT_N1}/..", (), (400, "malformed")),
    ],
)
async def test_what_leads_nowhere_is_refused(ask, verb, path, sent, expected):
    """With a reason for programs."""
    assert reason(await ask(verb, path, *sent)) == expected


async def test_a_call_needs_a_session(ask):
    """Devices have better to do than to refuse strangers."""
    assert reason(await ask("POST", AT_N1, frame(), token="x")) == (401, "no-session")
