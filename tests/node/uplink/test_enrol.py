"""Enrolment against servers that are not the hub, join files and node names.

Enrolment with real hubs: `tests/integration/test_fleet.py`.
"""

import http.server
import os
import ssl
import threading
from dataclasses import replace
from pathlib import Path

import pytest

from edge import documents, joinfile, names
from edge.errors import ConfigError, StoreError, TrustError, Unreachable
from edge.tls import Validity
from edge.util import syscalls
from hub.keys import authority
from node.device import device as devices
from node.settings import Settings
from node.uplink import enrol
from tests.support import builders as a

JOIN = joinfile.JoinFile(
    fleet=a.FLEET,
    root=a.empty_ledger().anchor,
    hubs=(),
    seed=a.JOIN.seed,
    voucher=documents.sign(a.voucher(), a.OPERATOR),
)
CLOSED_PORT = "https://127.0.0.1:1"
VALIDITY = Validity(not_before=a.NOW, not_after=a.NOW + 3600.0)


class OtherServer(http.server.BaseHTTPRequestHandler):
    """A web server that is not a hub."""

    code, body = 404, b"<html>"

    def do_GET(self):
        self.send_response(self.code)
        self.send_header("Content-Length", str(len(self.body)))
        self.end_headers()
        self.wfile.write(self.body)

    def log_message(self, *_):
        """Say nothing."""


@pytest.fixture(params=[(404, b"<html>"), (500, b""), (200, b"no documents")])
def other_server(request):
    """Return the address of a web server that is no hub."""
    key = authority.generate_key()
    ca = authority.load_ca(authority.create_ca_certificate(key, "other", a.NOW), key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    descriptor = syscalls.memfd_create("server")
    os.write(descriptor, authority.issue_server_certificate(ca, ["127.0.0.1"], key, VALIDITY) + key)
    context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    os.close(descriptor)
    handler = type("Now", (OtherServer,), {"code": request.param[0], "body": request.param[1]})
    server = http.server.HTTPServer(("127.0.0.1", 0), handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    yield f"https://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


@pytest.fixture
def device(tmp_path):
    settings = Settings(state=tmp_path / "state")
    return devices.open_device_state(settings, JOIN, os.urandom, lambda: a.NOW)


def test_error_from_another_server_does_not_end_the_search(device, other_server):
    asked = []

    def hubs():
        for url in (other_server, CLOSED_PORT):
            asked.append(url)
            yield url

    with pytest.raises(Unreachable):
        enrol.enrol(device, JOIN, "n1", hubs())
    assert asked == [other_server, CLOSED_PORT]


def test_untrusted_server_is_named_in_the_error(device, other_server):
    with pytest.raises(TrustError, match=f"cannot trust {other_server}"):
        enrol.enrol(device, JOIN, "n1", iter([other_server]))


@pytest.fixture
def join_file(tmp_path):
    path = tmp_path / "join.toml"
    path.write_text("key")
    return path


def test_join_file_is_removed_once(device, join_file):
    assert enrol.remove_join_file(join_file, JOIN, device.ledger)
    assert not enrol.remove_join_file(join_file, JOIN, device.ledger)
    assert not join_file.exists()


@pytest.mark.parametrize("other", [{"fleet": "b"}, {"root": "sha256:" + 64 * "0"}])
def test_another_fleets_join_file_is_kept(device, join_file, other):
    """Also when that fleet has the same name, but another root."""
    enrol.remove_join_file(join_file, replace(JOIN, **other), device.ledger)
    assert join_file.exists()


def test_symlinked_join_file_is_removed_at_its_target(device, join_file):
    link = join_file.with_name("link.toml")
    link.symlink_to(join_file)
    enrol.remove_join_file(link, JOIN, device.ledger)
    assert not join_file.exists()


def test_undeletable_join_file_gives_advice(device):
    with pytest.raises(StoreError) as caught:
        enrol.remove_join_file(Path("/proc/version"), JOIN, device.ledger)
    assert str(caught.value) == (
        "cannot remove /proc/version: Operation not permitted; "
        "delete the join file by hand, because anyone who has it can add devices"
    )


def test_name_hub_is_reserved(device):
    """A case-insensitive broker would mistake the device for the hub."""
    with pytest.raises(ConfigError, match="reserved for the hub"):
        enrol.enrol(device, JOIN, "hub", [CLOSED_PORT])


@pytest.mark.parametrize(
    ("host", "name"),
    [
        ("n1", "n1"),
        ("a--b", "a--b"),
        ("store7.lan", "store7"),
        ("my_pi", "my-pi"),
        ("Till-1.Store7.example.com", "till-1"),
        ("kasse_ü_", "kasse"),
        ("x" * 64, "x" * 63),
        ("_", ""),
    ],
)
def test_node_name_is_derived_from_the_host_name(host, name):
    assert enrol.node_name_from_hostname(host) == name
    assert not name or names.is_name(name)
