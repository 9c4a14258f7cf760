"""The console's API, with a real hub and scripted devices."""

import http.client
import json
from contextlib import closing
from urllib.parse import urlencode

import pytest
from msgspec.structs import replace

from edge.model import conditions
from edge.tools.ctl.actions import rollouts
from edge.tools.ctl.dashboard import local_server
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.hub.api import HubClient
from hub.api.hub_routes import ApiInfo
from hub.dashboard.service import DashboardService
from tests.support import asgi, builders, console, scripted_site
from tests.support.scripted_site import DB, DEVICES, db

pytestmark = pytest.mark.slow
site = scripted_site.site


class Client:
    def __init__(self, server):
        self.server = server
        self.headers = {"Origin": server.origin}
        self.login_path = f"/enter/{server.auth.link}"
        self.headers["Tutti-Token"] = self.post(self.login_path)["token"]

    def post(self, path, headers=None, **query):
        """Return the last message of the reply, or the status of a refusal."""
        with closing(http.client.HTTPConnection(*self.server.server_address)) as connection:
            sent = self.headers | (headers or {})
            connection.request("POST", f"{path}?{urlencode(query)}", headers=sent)
            with connection.getresponse() as reply:
                lines = reply.read().splitlines()
        self.last_reply = b"".join(lines).decode()
        return json.loads(lines[-1]) if reply.status == 200 else reply.status

    def ticket(self, action, target):
        reply = self.post("/preview", action=action, target=target)
        assert "preview" in reply, reply
        return reply["preview"]["ticket"]


@pytest.fixture
def client(site):
    site.deploy(db())
    with console.serving(lambda: None) as server:
        yield Client(server)


def test_a_ticket_signs_once_and_only_for_the_consoles_own_page(site, client, monkeypatch):
    ticket = client.ticket("restart", DB)
    for headers in (
        {"Origin": client.server.proxy.origin},
        {"Origin": "null"},
        {"Host": "example.org"},
        {"Tutti-Token": "", "Cookie": f"tutti={client.headers['Tutti-Token']}"},
    ):
        assert client.post("/submit", headers, ticket=ticket) == 403
    with monkeypatch.context() as other_user:
        other_user.setattr(local_server, "peer_uid", lambda *_: 4711)
        assert client.post("/submit", ticket=ticket) == 403
        assert client.post(f"/enter/{client.server.auth.link}") == 403
    for path in (client.login_path, f"/enter/{client.server.proxy.auth.link}"):
        assert client.post(path, {"Tutti-Token": ""}) == 403
    assert not site.calls
    assert client.post("/submit", ticket=ticket) == {"done": True}
    assert "error" in client.post("/submit", ticket=ticket)
    assert [call[:2] for call in site.calls] == [("n1", "restart")]


def test_a_new_revision_invalidates_a_preview(site, client):
    def deploy(version):
        workloads = (db(env={"ROUND": str(version)}),)
        assert not site.hub.submit(builders.deployment("shop", version, workloads=workloads))

    deploy(2)
    tickets = {"": client.ticket("restart", DB), "shop": client.ticket("undo", "shop")}
    retry = client.post("/submit", ticket=client.ticket("undo", "shop"), typed="")
    assert retry["reason"] == "mistyped"
    deploy(3)
    for typed, ticket in tickets.items():
        assert client.post("/submit", ticket=ticket, typed=typed)["reason"] == "changed"
    assert (site.calls, site.revision.version) == ([], 3)


def test_undo_previews_only_what_changes(site, client):
    for version in (2, 3):
        workloads = (db(env={"ROUND": str(version)}), builders.workload("idle"))
        assert not site.hub.submit(builders.deployment("shop", version, workloads=workloads))
    lines = client.post("/preview", action="undo", target="shop")["preview"]["lines"]
    assert any("ROUND" in line for line in lines)
    assert not any("idle" in line for line in lines), lines


def test_a_second_undo_warns_that_it_brings_the_undone_revision_back(site, client):
    for version, release in ((2, "good"), (3, "bad"), (4, "good")):
        workloads = (db(env={"RELEASE": release}),)
        assert not site.hub.submit(builders.deployment("shop", version, workloads=workloads))
        client.ticket("undo", "shop")
        assert ("already undone revision 3" in client.last_reply) == (version == 4)


def test_approval_needs_the_devices_id(site, client):
    device = DEVICES["n3"].id
    ticket = client.ticket("approve", "n3")
    for typed in ("", "n3", DEVICES["n2"].id):
        reply = client.post("/submit", ticket=ticket, typed=typed)
        assert device not in str(reply)
        ticket = reply["preview"]["ticket"]
    assert device not in site.ledger.nodes
    assert "done" in client.post("/submit", ticket=ticket, typed=" ".join(device[2:].upper()))
    assert device in site.ledger.nodes


def require_secrets(site, *names):
    """Make every device need these secrets, and set only `pw`. The unapproved n3 lacks it."""
    workload = builders.workload("db", every="*", secrets={e: f"/run/secrets/{e}" for e in names})
    assert not site.hub.submit(builders.deployment("shop", 2, workloads=(workload,)))
    assert site.run("secret generate shop/pw") == 1


def approve(client, name, typed=""):
    return client.post("/submit", ticket=client.ticket("approve", name), typed=typed)


@pytest.mark.usefixtures("client")
def test_dashboard_offers_to_approve_a_running_device_for_secrets(site):
    require_secrets(site, "pw")
    hub = site.hub
    DashboardService(hub.writer, hub.api, ApiInfo(url="https://hub", broker="", version="9"))
    headers = {"Authorization": hub.bearer("operator"), "Tutti_Console": "1"}
    for path, expected in {"/enrol": ["n3"], "/nodes/n3": ["n3"], "/nodes/n2": ["n2"]}.items():
        page = hub.run(asgi.send_request(hub.api.app, "GET", path, **headers)).body.decode()
        assert [e for e in DEVICES if f"action=approve&amp;target={e}" in page] == expected


def test_approval_sends_the_secrets_and_approves_no_other_device(site, client):
    device = DEVICES["n3"].id
    require_secrets(site, "pw")
    assert approve(client, "n2") == {"done": True}
    assert device not in {*site.ledger.nodes, *site.ledger.secrets["shop/pw"]}
    assert site.run("secret sync") == 1
    assert approve(client, "n3", device) == {"done": True}
    assert device in site.ledger.secrets["shop/pw"]
    assert site.run("secret sync") == 0


def test_approval_is_not_done_while_a_secret_is_missing(site, client):
    require_secrets(site, "pw", "token")
    assert "shop/token" in approve(client, "n3", DEVICES["n3"].id)["error"]
    assert "shop/token" in approve(client, "n3")["error"]
    assert site.run("secret generate shop/token") == 0
    assert approve(client, "n3") == {"done": True}


def test_bad_input_is_refused(site, client):
    for action, target in (("exec", DB), ("undo", "../x"), ("restart", "shop"), ("reboot", "n9")):
        assert "unexpected" not in client.post("/preview", action=action, target=target)["error"]
    assert site.run("dashboard --console-port 8440") == 2
    assert site.run("dashboard --port 9000 --console-port 9000") == 2


def test_hub_cannot_substitute_another_target(client, monkeypatch):
    with open_fleet() as fleet:
        other = replace(fleet.hub.replicas()[0], deployment=DB, slot="bank/db.1")
        view = replace(
            rollouts.fetch_rollout(fleet, "shop"), name="bank", phase="rolling", fallback=1
        )
        monkeypatch.setattr(HubClient, "replicas", lambda *_: (other,))
        monkeypatch.setattr(HubClient, "get_rollout_status", lambda *_: (view, ""))
        assert rollouts.prepare_control(fleet, "shop", "abort").order.name == "shop"
    for action in ("restart", "run", "logs"):
        assert "error" in client.post("/preview", action=action, target=DB)


def test_the_restart_preview_warns_outside_the_operating_hours(client, monkeypatch):
    assert "hours" not in str(client.post("/preview", action="restart", target=DB)["preview"])
    hold = conditions.create(conditions.HOLD, conditions.HOURS_HOLD)
    with open_fleet() as fleet:
        closed = replace(fleet.hub.replicas()[0], state="ready", conditions=(hold,))
    monkeypatch.setattr(HubClient, "replicas", lambda *_: (closed,))
    assert "hours" in str(client.post("/preview", action="restart", target=DB)["preview"])
