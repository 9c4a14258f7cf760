"""A deploy's first requests are sent before the fleet is opened."""

import time

import msgspec
import pytest

from edge import envelope
from edge.tls import Validity
from edge.tools.ctl.fleet import prefetch
from edge.tools.ctl.home import contexts
from edge.tools.ctl.home.contexts import Context
from edge.tools.ctl.hub import paths, session
from edge.tools.ctl.hub.session import CachedSession
from hub.keys import authority
from tests.support.scripted_registry import ScriptedResponse, serve_scripted

DAY = 86400.0


@pytest.fixture
def hub(tmp_path, monkeypatch):
    """A server with a certificate from the fleet's CA, and a context with a session."""
    monkeypatch.setenv("EDGE_HOME", str(tmp_path))
    prefetch.prefetch_deploy_requests.cache_clear()
    now, key = time.time(), authority.generate_key()
    ca = authority.create_ca_certificate(key, "shop", now)
    window = Validity(not_before=now - DAY, not_after=now + DAY)
    server_key = authority.generate_key()
    certificate = authority.issue_server_certificate(
        authority.load_ca(ca, key), ("127.0.0.1",), server_key, window
    )
    pem = tmp_path / "server.pem"
    pem.write_bytes(server_key + certificate)
    folder = contexts.create_context("shop", Context(fleet="shop", anchor="a"))
    contexts.use("shop")
    with serve_scripted(lambda _: ScriptedResponse(body=envelope.bundle([])), pem) as server:
        cached = CachedSession(
            hub=f"https://{server.name}",
            token="good",
            expires_at=now + DAY,
            ca=ca.decode(),
            trust=3,
        )
        (folder / session.SESSION_FILE).write_bytes(msgspec.json.encode(cached))
        yield server, folder / session.SESSION_FILE, cached


def finish(prefetched):
    """A connection that stays open fails the test with a `ResourceWarning`."""
    prefetched.thread.discard()
    prefetched.thread.join()


def test_first_request_announces_the_deploy_with_the_cached_token(hub):
    server, _, cached = hub
    prefetched = prefetch.prefetch_deploy_requests(None)
    finish(prefetched)
    assert prefetched.thread.error is None
    assert prefetched.session == cached
    assert server.paths() == list(paths.deploy_prefetch_paths(3))
    first = server.asked[0].headers
    assert (first["Authorization"], first["Tutti-Deploying"]) == ("Bearer good", "yes")
    assert prefetch.prefetch_deploy_requests(None) is prefetched


@pytest.mark.parametrize("change", [{"expires_at": 1.0}, {"token": ""}, {"ca": ""}])
def test_sends_nothing_without_a_usable_session(hub, change):
    server, path, cached = hub
    path.write_bytes(msgspec.json.encode(msgspec.structs.replace(cached, **change)))
    assert prefetch.prefetch_deploy_requests(None) is None
    assert prefetch.prefetch_deploy_requests("nonsense") is None
    assert server.asked == []


def test_sends_no_token_to_a_server_with_another_ca(hub):
    server, path, cached = hub
    other = authority.create_ca_certificate(authority.generate_key(), "shop", time.time())
    changed = msgspec.structs.replace(cached, ca=other.decode())
    path.write_bytes(msgspec.json.encode(changed))
    prefetched = prefetch.prefetch_deploy_requests(None)
    finish(prefetched)
    assert prefetched.thread.error is not None
    assert server.asked == []


def test_plan_prefetches_without_announcing_a_deploy(hub):
    server, _, _ = hub
    finish(prefetch.prefetch_plan_requests.__wrapped__(None))
    assert server.paths() == list(paths.deploy_prefetch_paths(3))
    assert not any("Tutti-Deploying" in each.headers for each in server.asked)


@pytest.mark.parametrize("command", prefetch.LISTING_PATHS)
def test_a_listing_takes_over_its_early_requests_only_once(hub, command):
    server, _, _ = hub
    early = prefetch.prefetch_listing(command, None)
    assert prefetch.take_listing(command, None) is early
    finish(early)
    finish(prefetch.take_listing(command, None))
    assert server.paths() == 2 * list(prefetch.LISTING_PATHS[command])
