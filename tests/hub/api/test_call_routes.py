"""The routes that relay remote calls between operators and devices."""

import asyncio
import base64
import json
import sqlite3
from contextlib import closing

import pytest

from edge import documents
from edge.documents import Session
from edge.errors import StoreError
from edge.events import audit
from edge.mqtt.events import MqttMessage
from edge.remote import frames
from edge.remote.frames import RemoteCallFrame
from hub.api.routes import Api
from tests.hub.api import call_records
from tests.hub.api.call_records import CALL, CURRENT_SCHEMAS, INFO, N1, record
from tests.support import asgi, offline_hub
from tests.support.builders import FLEET, OPERATOR

writer = call_records.writer
CALLS_PATH = "/v1/nodes/n1/calls"


@pytest.fixture
async def ask(writer):
    """A function that sends a request with an operator session."""
    app = Api(writer, INFO).app
    nonce = (await asgi.send_request(app, "GET", "/v1/challenge")).json["nonce"]
    answer = Session(fleet=FLEET, nonce=nonce, hub=writer.identity.key.public)
    signed = documents.sign(answer, OPERATOR)
    token = (await asgi.send_request(app, "POST", "/v1/sessions", signed)).json["token"]

    async def send(verb, path, *sent, token=token, record=""):
        encoded = [base64.b64encode(each).decode() for each in sent]
        body = json.dumps({"frames": encoded, "audit": record}).encode() if sent else b""
        return await asgi.send_request(app, verb, path, body, Authorization=f"Bearer {token}")

    return send


def frame(kind=frames.CLIENT_HELLO_FRAME, call=CALL):
    """Return an encoded call frame."""
    return frames.encode(RemoteCallFrame(call=call, kind=kind, content=b"?"))


def reason(answer):
    """Return the status and reason of an error response."""
    return answer.status, answer.json["error"]["reason"]


async def test_relays_frames_in_both_directions_exactly_once(writer, ask):
    assert (await ask("POST", CALLS_PATH, frame())).json == {"frames": 1}
    outgoing = writer.calls.to_devices.get_nowait()
    assert (outgoing.node, outgoing.frame) == ("n1", frame())
    waiting = asyncio.ensure_future(ask("GET", f"{CALLS_PATH}/{CALL.hex()}?wait=30"))
    await asyncio.sleep(0)
    writer.calls.put("n1", frame(frames.DEVICE_HELLO_FRAME))
    result = (await waiting).json
    assert [base64.b64decode(e) for e in result["frames"]] == [frame(2)]
    after = await ask("GET", f"{CALLS_PATH}/{CALL.hex()}?after={result['last']}")
    assert after.json == {"frames": [], "last": 1, "is_wide": False}


async def test_emits_an_event_that_names_the_caller(writer, ask):
    await ask("POST", CALLS_PATH, frame())
    await writer.flush()
    events = await writer.database.events(None, 5)
    assert ("call", "n1") in {(each.kind, each.subject) for each in events}
    assert any(each.text.startswith("operator opened a remote call") for each in events)


async def test_refuses_a_new_call_while_the_broker_is_lost(writer, ask):
    writer.state.broker_problem = "timed out"
    assert reason(await ask("POST", CALLS_PATH, frame())) == (409, "not-connected")


async def test_reports_a_disconnected_device_without_waiting(writer, ask):
    await ask("POST", CALLS_PATH, frame())
    topic = f"edge/v1/{FLEET}/nodes/n1/status"
    writer.handle_message(MqttMessage(topic=topic, payload=b'{"state":"offline"}', retain=False))
    for verb, path, *sent in (
        ("POST", CALLS_PATH, frame(frames.ENCRYPTED_FRAME)),
        ("GET", f"{CALLS_PATH}/{CALL.hex()}?wait=30"),
    ):
        assert reason(await ask(verb, path, *sent)) == (409, "not-connected")


@pytest.mark.parametrize(
    ("verb", "path", "sent", "expected"),
    [
        ("POST", "/v1/nodes/n9/calls", (frame(),), (404, "not-found")),
        ("POST", CALLS_PATH, (b"?",), (400, "malformed")),
        ("POST", CALLS_PATH, (), (400, "malformed")),
        ("POST", CALLS_PATH, (frame(),) * 65, (400, "malformed")),
        ("POST", CALLS_PATH, (frame(frames.ENCRYPTED_FRAME),), (404, "no-call")),
        ("GET", f"{CALLS_PATH}/{CALL.hex()}", (), (404, "no-call")),
        ("GET", f"{CALLS_PATH}/..", (), (400, "malformed")),
    ],
)
async def test_rejects_invalid_requests_with_a_reason_code(ask, verb, path, sent, expected):
    assert reason(await ask(verb, path, *sent)) == expected


async def test_a_call_requires_a_session(ask):
    assert reason(await ask("POST", CALLS_PATH, frame(), token="x")) == (401, "no-session")


HELLO = CALL + bytes([frames.CLIENT_HELLO_FRAME]) + bytes(32)


async def logged_calls(ask):
    items = (await ask("GET", "/v1/audit")).json["items"]
    return [(e["operator"], e["envelope"]) for e in items if e["stream"] == "call/n1"]


@pytest.mark.parametrize(
    ("action", "is_current", "is_logged"),
    [
        *((action, True, True) for action in ("exec", "log", "logs", "journal")),
        ("describe", True, False),
        ("describe", False, True),
    ],
)
async def test_logs_a_call_unless_the_device_checks_that_it_only_reads_status(
    writer, ask, action, is_current, is_logged
):
    offline_hub.report(writer, N1, seq=2, schemas=CURRENT_SCHEMAS if is_current else ("10",))
    await ask("POST", CALLS_PATH, HELLO, record=record(action=action))
    digest = audit.call_digest(OPERATOR.public, action, "") if is_current else b""
    assert writer.calls.to_devices.get_nowait().frame == HELLO + digest
    assert await logged_calls(ask) == [(OPERATOR.public, record(action=action))] * is_logged


async def test_a_call_without_a_record_gets_an_unsigned_entry(ask):
    await ask("POST", CALLS_PATH, HELLO)
    assert await logged_calls(ask) == [(OPERATOR.public, "")]


async def test_rejects_a_record_that_is_not_the_callers_for_this_call(writer, ask):
    changes = {"node": "n2", "call": "00", "fleet": "x", "action": "secret", "target": "\0"}
    for bad in ("?", record(N1.sign), *(record(**{k: v}) for k, v in changes.items())):
        assert reason(await ask("POST", CALLS_PATH, HELLO, record=bad)) == (400, "malformed")
    assert (await ask("POST", CALLS_PATH, HELLO + bytes(32), record=record())).status == 400
    assert writer.calls.to_devices.empty()
    assert await logged_calls(ask) == []


async def test_a_call_that_cannot_be_logged_is_not_forwarded(writer, ask, tmp_path):
    with closing(sqlite3.connect(tmp_path / "hub.db")) as raw:
        raw.execute("DROP TABLE audit")
    assert reason(await ask("POST", CALLS_PATH, HELLO, record=record())) == (503, "not-stored")
    assert writer.calls.to_devices.empty()


@pytest.mark.parametrize("device_schemas", [CURRENT_SCHEMAS, ("10",)])
async def test_a_log_read_is_forwarded_and_logged_later_if_writes_fail(
    writer, ask, tmp_path, device_schemas
):
    offline_hub.report(writer, N1, seq=2, schemas=device_schemas)
    with closing(sqlite3.connect(tmp_path / "hub.db")) as raw:
        raw.execute("ALTER TABLE audit RENAME TO away")
        assert (await ask("POST", CALLS_PATH, HELLO, record=record(action="log"))).status == 200
        assert not writer.calls.to_devices.empty()
        with pytest.raises(StoreError):
            await writer.flush()
        raw.execute("ALTER TABLE away RENAME TO audit")
    for _ in range(2):
        await writer.flush()
        assert await logged_calls(ask) == [(OPERATOR.public, record(action="log"))]


async def test_only_repeated_reads_of_one_log_are_left_out(writer, ask):
    calls = [("log", "web/a.1"), ("exec", "web/a.1")] * 11 + [("log", "web/b.1")]
    for number, (action, target) in enumerate(calls):
        call = number.to_bytes(len(CALL))
        signed = record(action=action, target=target, call=call.hex())
        hello = call + HELLO.removeprefix(CALL)
        assert (await ask("POST", CALLS_PATH, hello, record=signed)).status == 200
        writer.calls.to_devices.get_nowait()
    assert len(await logged_calls(ask)) == len(calls) - 1
