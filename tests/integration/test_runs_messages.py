"""MQTT triggers of functions, with a real Mosquitto."""

import asyncio
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.model import MESSAGE_MAX
from edge.util.units import DAY
from node.runs.inbox import FunctionInbox
from tests.support import loopback_broker, site_broker
from tests.support.broker_site import eventually
from tests.support.labs import wait
from tests.support.loopback_broker import (
    SESSION_LOST,
    is_listening,
    listening,
    mosquitto,
    payloads,
    publish,
)

port = loopback_broker.port


@pytest.fixture(scope="module")
def secure(tmp_path_factory) -> Iterator[tuple[int, Path]]:
    """The port and folder of a broker that needs TLS and a password."""
    folder = tmp_path_factory.mktemp("secure")
    with mosquitto(folder, site_broker.write_credentials(folder, str(folder))) as port:
        yield port, folder


async def test_oversized_message_is_queued_without_blocking_the_trigger(port, tmp_path):
    inbox = FunctionInbox(tmp_path / "inbox")
    async with listening(port, inbox) as problems:
        await publish(port, bytes(MESSAGE_MAX + 1000))
        await eventually(lambda: inbox.is_message_too_large(1))
        assert not problems[-1]


async def test_broker_session_is_not_reused_after_deletion(port, tmp_path):
    """A restart loses nothing; after a deletion nothing old is run."""
    async with listening(port, FunctionInbox(tmp_path / "inbox")):
        pass
    await publish(port, b"while it was away")
    async with listening(port, inbox := FunctionInbox(tmp_path / "inbox")):
        await eventually(lambda: inbox.first == 1)
    shutil.rmtree(tmp_path / "inbox")
    await publish(port, b"while it was deleted")
    async with listening(port, inbox := FunctionInbox(tmp_path / "inbox")):
        await publish(port, b"new")
        await eventually(lambda: inbox.first == 1)
    assert inbox.read(1).payload == b"new"


async def test_new_subscription_survives_a_broker_restart(tmp_path):
    config = f"allow_anonymous true\npersistence true\npersistence_location {tmp_path}/"
    with mosquitto(tmp_path, config) as port:
        async with listening(port, FunctionInbox(tmp_path / "inbox")) as problems:
            assert problems == [""]
    with mosquitto(tmp_path, config, port):
        await asyncio.to_thread(wait, lambda: is_listening(port), "the broker to start")
        await publish(port, b"queued")
        async with listening(port, inbox := FunctionInbox(tmp_path / "inbox")) as problems:
            await publish(port, b"next")
            await eventually(lambda: b"next" in payloads(inbox))
    assert payloads(inbox) == [b"queued", b"next"]
    assert SESSION_LOST not in problems


async def test_lost_session_is_reported(tmp_path):
    for is_lost in (False, True):
        with mosquitto(tmp_path, "allow_anonymous true") as port:
            async with listening(port, FunctionInbox(tmp_path / "inbox")) as problems:
                assert (SESSION_LOST in problems) == is_lost


async def test_retained_message_is_queued_once(port, tmp_path):
    """Neither a resumed session nor a new one, as after a failover, gets it again."""
    async with listening(port, inbox := FunctionInbox(tmp_path / "inbox")):
        await publish(port, b"open", "--retain")
        await eventually(lambda: inbox.first == 1)
    for name, expected in (("inbox", [b"open", b"next"]), ("other", [b"next"])):
        async with listening(port, inbox := FunctionInbox(tmp_path / name)):
            await publish(port, b"next")
            await eventually(lambda inbox=inbox: b"next" in payloads(inbox))
        assert payloads(inbox) == expected


async def test_changed_topic_replaces_the_old_subscription(port, tmp_path):
    async with listening(port, FunctionInbox(tmp_path / "inbox"), "mqtt://broker/#"):
        pass
    async with listening(port, inbox := FunctionInbox(tmp_path / "inbox")):
        await publish(port, b"old topic", "-t door")
        await publish(port, b"new topic")
        await eventually(lambda: b"new topic" in payloads(inbox))
    assert payloads(inbox) == [b"new topic"]


async def test_refused_subscription_is_a_problem(tmp_path):
    """Mosquitto refuses only with this plugin; with an ACL file it accepts and sends nothing."""
    (plugin,) = Path("/usr/lib").glob("*/mosquitto_dynamic_security.so")
    (tmp_path / "acl.json").write_text('{"defaultACLAccess": {"subscribe": false}}')
    config = f"allow_anonymous true\nplugin {plugin}\nplugin_opt_config_file {tmp_path}/acl.json"
    with mosquitto(tmp_path, config) as port:
        async with listening(port, FunctionInbox(tmp_path / "inbox")) as problems:
            assert "subscription to press" in problems[0]


def secure_access(folder: Path) -> dict[str, object]:
    return {
        "url": "mqtts://broker/press",
        "username": site_broker.USER,
        "read_password": f"{site_broker.PASSWORD}\n".encode,
        "ca_pem": (folder / "ca.pem").read_text(),
    }


@pytest.mark.parametrize(
    "changes",
    [{}, {"ca_pem": None}, {"has_clock": lambda: False, "floor": lambda: 0.0}],
    ids=["private-ca", "trust-store", "clock-not-set"],
)
async def test_receives_with_tls_and_a_password(secure, tmp_path, monkeypatch, changes):
    port, folder = secure
    if "ca_pem" in changes:
        monkeypatch.setenv("SSL_CERT_FILE", str(folder / "ca.pem"))
    inbox = FunctionInbox(tmp_path / "inbox")
    async with listening(port, inbox, **secure_access(folder) | changes) as problems:
        assert problems == [""]
        login = f"-u {site_broker.USER} -P {site_broker.PASSWORD}"
        await publish(port, b"hello", f"{login} --cafile {folder}/ca.pem --insecure")
        await eventually(lambda: payloads(inbox) == [b"hello"])


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        ({"read_password": lambda: b"hunter2"}, "Not authorized"),
        ({"read_password": lambda: b"hunter2" * 10_000}, "password_secret"),
        ({"read_password": None, "username": ""}, "Not authorized"),
        ({"ca_pem": None}, "cannot trust"),
        ({"ca_pem": "hello"}, "ca_file"),
        ({"url": "mqtts://other/press"}, "mismatch"),
        ({"has_clock": lambda: False, "floor": lambda: time.time() + 9 * DAY}, "expired"),
        ({"url": "mqtt://broker/press"}, "connection lost"),
    ],
)
async def test_failed_login_is_a_problem_without_the_password(secure, tmp_path, changes, cause):
    port, folder = secure
    inbox = FunctionInbox(tmp_path / "inbox")
    async with listening(port, inbox, **secure_access(folder) | changes) as problems:
        assert cause in problems[0]
        assert "hunter2" not in problems[0]
