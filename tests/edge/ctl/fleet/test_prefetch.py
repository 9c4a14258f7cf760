"""What a deploy asks first is under way before the fleet is opened."""

import time

import msgspec
import pytest

from edge import envelope
from edge.ctl.fleet import prefetch
from edge.ctl.home import contexts
from edge.ctl.home.contexts import Context
from edge.ctl.hub import paths, session
from edge.ctl.hub.session import Session
from edge.tls import Validity
from hub.keys import authority
from tests.support.odd_registry import Said, odd

DAY = 86400.0


@pytest.fixture
def hub(tmp_path, monkeypatch):
    """A server with the fleet's authority, and a context with a session there."""
    monkeypatch.setenv("EDGE_HOME", str(tmp_path))
    prefetch.start_for_deploy.cache_clear()
    now, key = time.time(), authority.generate_key()
    ca = authority.create(key, "shop", now)
    window = Validity(not_before=now - DAY, not_after=now + DAY)
    own = authority.generate_key()
    shown = authority.issue_server(authority.load(ca, key), ("127.0.0.1",), own, window)
    pem = tmp_path / "server.pem"
    pem.write_bytes(own + shown)
    folder = contexts.create_context("shop", Context(fleet="shop", anchor="a"))
    contexts.use("shop")
    with odd(lambda _: Said(body=envelope.bundle([])), pem) as server:
        kept = Session(
            hub=f"https://{server.name}",
            token="good",
            expires_at=now + DAY,
            ca=ca.decode(),
            trust=3,
        )
        (folder / session.FILE).write_bytes(msgspec.json.encode(kept))
        yield server, folder / session.FILE, kept


def test_devices_hear_of_a_deploy_with_its_first_question(hub):
    """By the token of the command before, from who showed the fleet's certificate."""
    server, _, kept = hub
    begun = prefetch.start_for_deploy(None)
    begun.ahead.join()
    assert begun.ahead.error is None
    assert begun.session == kept
    assert server.paths() == list(paths.deploy_prefetch_paths(3))
    first = server.asked[0].headers
    assert (first["Authorization"], first["Tutti-Deploying"]) == ("Bearer good", "yes")
    assert prefetch.start_for_deploy(None) is begun


@pytest.mark.parametrize("change", [{"expires_at": 1.0}, {"token": ""}, {"ca": ""}])
def test_without_a_session_nothing_is_asked(hub, change):
    """Of an earlier release, or one that is over."""
    server, path, kept = hub
    path.write_bytes(msgspec.json.encode(msgspec.structs.replace(kept, **change)))
    assert prefetch.start_for_deploy(None) is None
    assert prefetch.start_for_deploy("nonsense") is None
    assert server.asked == []


def test_a_stranger_is_told_nothing(hub):
    """Whoever has the hub's address and not its certificate gets no token."""
    server, path, kept = hub
    other = authority.create(authority.generate_key(), "shop", time.time())
    changed = msgspec.structs.replace(kept, ca=other.decode())
    path.write_bytes(msgspec.json.encode(changed))
    begun = prefetch.start_for_deploy(None)
    begun.ahead.join()
    assert begun.ahead.error is not None
    assert server.asked == []
