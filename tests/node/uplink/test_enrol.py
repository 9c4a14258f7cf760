"""Asking one address after another: who is no hub of ours does not end the search.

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
NOBODY = "https://127.0.0.1:1"
LASTS = Validity(not_before=a.NOW, not_after=a.NOW + 3600.0)


class Stranger(http.server.BaseHTTPRequestHandler):
    """Somebody's television, with a web page of its own."""

    code, body = 404, b"<html>"

    def do_GET(self):
        """Answer whatever is asked."""
        self.send_response(self.code)
        self.send_header("Content-Length", str(len(self.body)))
        self.end_headers()
        self.wfile.write(self.body)

    def log_message(self, *_):
        """Say nothing."""


@pytest.fixture(params=[(404, b"<html>"), (500, b""), (200, b"no documents")])
def stranger(request):
    """Return the address of a web server that is no hub."""
    key = authority.generate_key()
    ca = authority.load(authority.create(key, "other", a.NOW), key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    descriptor = os.memfd_create("server")
    os.write(descriptor, authority.issue_server(ca, ["127.0.0.1"], key, LASTS) + key)
    context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    os.close(descriptor)
    handler = type("Now", (Stranger,), {"code": request.param[0], "body": request.param[1]})
    server = http.server.HTTPServer(("127.0.0.1", 0), handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    yield f"https://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


@pytest.fixture
def device(tmp_path):
    """Return a device that is no member yet."""
    settings = Settings(state=tmp_path / "state")
    return devices.open_device(settings, JOIN, os.urandom, lambda: a.NOW)


def test_a_stranger_s_no_is_not_the_fleet_s(device, stranger):
    """Whatever listens at an old address of the hub, the next one is asked."""
    asked = []

    def hubs():
        for url in (stranger, NOBODY):
            asked.append(url)
            yield url

    with pytest.raises(Unreachable):
        enrol.enrol(device, JOIN, "n1", hubs())
    assert asked == [stranger, NOBODY]


def test_a_stranger_alone_is_named(device, stranger):
    """With its address, and that it is not believed."""
    with pytest.raises(TrustError, match=f"cannot trust {stranger}"):
        enrol.enrol(device, JOIN, "n1", iter([stranger]))


@pytest.fixture
def card(tmp_path):
    """Return the path of a join file."""
    path = tmp_path / "join.toml"
    path.write_text("key")
    return path


def test_a_join_file_is_forgotten_once(device, card):
    """The second time there is nothing to do."""
    assert enrol.remove_join_file(card, JOIN, device.ledger)
    assert not enrol.remove_join_file(card, JOIN, device.ledger)
    assert not card.exists()


@pytest.mark.parametrize("other", [{"fleet": "b"}, {"root": "sha256:" + 64 * "0"}])
def test_another_fleet_s_join_file_stays(device, card, other):
    """Also when that fleet has the same name, but another root."""
    enrol.remove_join_file(card, replace(JOIN, **other), device.ledger)
    assert card.exists()


def test_behind_a_link_is_the_secret(device, card):
    """To remove the link alone would only look safe."""
    link = card.with_name("link.toml")
    link.symlink_to(card)
    enrol.remove_join_file(link, JOIN, device.ledger)
    assert not card.exists()


def test_a_join_file_that_stays_is_said(device):
    """With its name, the reason and what to do."""
    with pytest.raises(StoreError) as caught:
        enrol.remove_join_file(Path("/proc/version"), JOIN, device.ledger)
    assert str(caught.value) == (
        "cannot remove /proc/version: Operation not permitted; "
        "remove it yourself: anyone with this join file can add devices"
    )


def test_no_device_is_called_hub(device):
    """A broker that knows no capital letters would take it for the hub."""
    with pytest.raises(ConfigError, match="reserved for the hub"):
        enrol.enrol(device, JOIN, "hub", [NOBODY])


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
def test_a_machine_gives_its_device_a_name(host, name):
    """As people call machines; what is a name already stays as it is."""
    assert enrol.name_from_host(host) == name
    assert not name or names.is_name(name)
