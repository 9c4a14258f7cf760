"""What the hub is asked ahead is what is needed soon, and nothing is asked twice."""

import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgspec
import pytest

from edge import envelope
from edge.ctl.hub import api, http_client, paths
from edge.ctl.hub.session import Session
from edge.errors import RequestError

BODIES = {
    "/v1/trust": envelope.bundle([]),
    "/v1/documents": envelope.bundle([]),
    "/v1/nodes": b'{"nodes": []}',
    "/v1/replicas": b'{"replicas": []}',
}


class Answering(BaseHTTPRequestHandler):
    """Answers as a hub without devices would, and notes what it was asked."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.asked.append(self.path)
        is_known = self.headers["Authorization"] == "Bearer good"
        body = BODIES[self.path.partition("?")[0]] if is_known else b"{}"
        self.send_response(200 if is_known else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        """Keep quiet."""


@contextmanager
def hub(folder, token):
    """Return a hub of which this machine keeps a session, and what it is asked."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), Answering)
    server.daemon_threads, server.asked = True, []
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    at = http_client.parse_address(f"http://127.0.0.1:{server.server_port}")
    session = folder / "session.json"
    kept = Session(hub=str(at), token=token, expires_at=100.0)
    session.write_bytes(msgspec.json.encode(kept))
    asker = api.HubCredentials(
        fleet="shop",
        hubs=frozenset(),
        signer=lambda: pytest.fail("a kept session needs no key"),
        now=lambda: 0.0,
        session=session,
    )
    with http_client.HubConnection(at, None) as connection:
        yield api.HubClient(connection, asker), server.asked
    server.shutdown()
    server.server_close()


def test_a_plan_asks_nothing_twice(tmp_path):
    """Four answers come while it is loaded; it finds them, and goes on from there."""
    with hub(tmp_path, "good") as (found, asked):
        found.prefetch(*paths.deploy_prefetch_paths(3))
        assert found.trust_since(3) == ()
        assert list(found.documents("deployment/")) == []
        assert (found.nodes(), found.replicas()) == ((), ())
        assert asked == list(paths.deploy_prefetch_paths(3))
        assert found.replicas() == ()
        assert asked[-1] == paths.replicas_path()


def test_a_call_asks_nothing_twice(tmp_path):
    """The same for logs of a replica, whose deployment comes first in its name."""
    with hub(tmp_path, "good") as (found, asked):
        found.prefetch(*paths.remote_prefetch_paths("web/web.2"))
        assert found.replicas("web") == ()
        assert [*found.documents("voucher/"), *found.documents("revocation")] == []
        assert asked == list(paths.remote_prefetch_paths("web/web.2"))


def test_a_refusal_is_no_answer(tmp_path):
    """It is asked again in front, where a refusal is told or a new session begun."""
    with hub(tmp_path, "old") as (found, asked):
        found.prefetch(paths.NODES_PATH)
        with pytest.raises(RequestError):
            found.nodes()
        assert asked == [paths.NODES_PATH, paths.NODES_PATH]
