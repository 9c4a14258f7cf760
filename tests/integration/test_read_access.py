"""Revoked read access stays revoked: a real hub, its Mosquitto, and edgectl."""

import asyncio
import http.client
import json
import re
import shlex
import shutil
import sqlite3
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from random import Random

import pytest

from edge import tls
from edge.mqtt.client import MqttClient
from edge.mqtt.connection import MqttSettings
from edge.mqtt.events import Connected, Disconnected
from tests.support import hubs, real_hub
from tests.support.hubs import PATIENCE, Site


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """An adopted hub that can make dashboard links."""
    with hubs.site(tmp_path) as site:
        site.edgectl("fleet", "init", "shop", "--no-passphrase")
        proof = site.init()
        with (site.state / "hub.toml").open("a") as settings:
            settings.write(f'dashboard = "https://127.0.0.1:{hubs.free_port()}"\n')
        site.start()
        site.edgectl("hub", "adopt", site.url, "--fingerprint", proof)
        yield site


def add_operator(site: Site, name: str, *scope: str) -> Site:
    """Add an operator with a home of its own."""
    other = Site(site.folder / name, site.port, site.broker_port)
    root = site.rows("fleet", "show")["root"]
    fleet = ("--fleet", "shop", "--hub", site.url, "--root", root)
    other.edgectl("context", "add", "shop", *fleet)
    command = other.edgectl("key", "make", "--name", name, "--no-passphrase").stdout
    site.edgectl(*command.split()[1:], *scope)
    return other


def issue(site: Site, name: str) -> MqttSettings:
    """Request a certificate and return the settings of a client that uses it."""
    site.edgectl("mqtt", "certificate", name, "--folder", str(site.folder))
    files = ("ca.crt", f"{name}.crt", f"{name}.key")
    context = tls.identified_context(*((site.folder / f).read_bytes() for f in files))
    return MqttSettings(
        host=site.host, port=site.broker_port, client_id=f"view.{name}", tls=context
    )


async def wait_for(client: MqttClient, *, is_refused: bool) -> None:
    """Wait until the broker refuses the client's certificate, or accepts it."""
    async with asyncio.timeout(PATIENCE):
        async for event in client:
            if isinstance(event, Connected):
                assert not is_refused
                return
            if isinstance(event, Disconnected) and "REVOKED" in event.reason:
                assert is_refused
                return


@asynccontextmanager
async def connected(settings: MqttSettings) -> AsyncIterator[MqttClient]:
    """Give a client that the broker has accepted."""
    async with MqttClient(settings, rng=Random(1)) as client:
        await wait_for(client, is_refused=False)
        yield client


def enable_prometheus(site: Site) -> str:
    """Return a new metrics token."""
    site.edgectl("integrations", "enable", "prometheus", "--folder", str(site.folder))
    return (site.folder / "tutti.token").read_text()


def scrape(site: Site, token: str) -> int:
    """Return the HTTP status of /metrics."""
    context = tls.client_context((site.folder / "ca.crt").read_bytes())
    web = http.client.HTTPSConnection(site.host, site.port, context=context)
    with closing(web):
        web.request("GET", "/metrics", headers={"Authorization": f"Bearer {token}"})
        return web.getresponse().status


def edge_hub(site: Site, *words: str) -> str:
    """Run edge-hub and return its messages."""
    code, output = real_hub.run(real_hub.RealHub(site, "", ""), *words)
    assert code == 0, output
    return output


def restore(site: Site, *options: str) -> str:
    """Replace the hub with its backup and return the messages of the restore."""
    site.stop()
    shutil.rmtree(site.state)
    output = edge_hub(site, "restore", str(site.folder / "backup"), *options)
    site.start()
    return output


async def test_certificates_are_revoked_with_their_operator_or_by_command(site):
    """Open connections are closed, and the client cannot reconnect."""
    anna = add_operator(site, "anna")
    scoped = add_operator(site, "bob", "--site", "lab")
    annas, owners = issue(anna, "kiosk"), issue(site, "board")
    async with connected(annas) as kiosk, connected(owners) as board:
        removal = site.edgectl("operator", "remove", "anna").stderr
        await wait_for(kiosk, is_refused=True)
        assert "kiosk" in removal
        assert "board" not in removal
        scoped.edgectl("mqtt", "revoke", "board", code=4)
        site.edgectl("mqtt", "revoke", "unknown", code=3)
        rows = site.rows("mqtt", "list")
        assert [(r["name"], r["operators"], r["is_revoked"]) for r in rows] == [
            ("board", ["operator"], False),
            ("kiosk", ["anna"], True),
        ]
        site.edgectl("mqtt", "revoke", "board")
        await wait_for(board, is_refused=True)
    assert "view." not in (site.state / "broker" / "acl").read_text()
    async with connected(issue(site, "kiosk")), MqttClient(annas, rng=Random(1)) as old:
        await wait_for(old, is_refused=True)


@pytest.mark.long
async def test_a_restore_does_not_bring_revoked_access_back(site):
    """Devices hold no tokens, links or viewer certificates, so nothing corrects it."""
    token, board = enable_prometheus(site), issue(site, "board")
    site.edgectl("dashboard", "--phone", "--name", "lobby")
    edge_hub(site, "backup", str(site.folder / "backup"))
    site.edgectl("integrations", "disable", "prometheus")
    site.edgectl("dashboard", "revoke", "lobby")
    output = restore(site)
    assert scrape(site, token) == 401
    assert site.rows("dashboard", "links") == []
    async with MqttClient(board, rng=Random(1)) as client:
        await wait_for(client, is_refused=True)
    lines = site.edgectl("events", "-o", "json").stdout.splitlines()
    events = [each for each in map(json.loads, lines) if each["kind"] == "access"]
    for name in ("prometheus", "board", "lobby"):
        assert name in output
        assert name in {event["subject"] for event in events}
    site.edgectl("integrations", "disable", "prometheus")
    assert (scrape(site, enable_prometheus(site)), scrape(site, token)) == (200, 401)
    async with connected(issue(site, "board")):
        pass


async def test_a_moved_hub_keeps_access_only_on_request(site):
    """Without the option, the listing must not show a refused token as enabled."""
    token, board = enable_prometheus(site), issue(site, "board")
    site.edgectl("dashboard", "--wall")
    edge_hub(site, "backup", str(site.folder / "backup"))
    issue(site, "later")
    restore(site, "--keep-access")
    assert scrape(site, token) == 200
    assert len(site.rows("dashboard", "links")) == 1
    async with connected(board):
        pass
    for name, is_lost in (("later", True), ("board", False)):
        again = site.edgectl("mqtt", "certificate", name, "--folder", str(site.folder))
        assert ("warning" in again.stderr) is is_lost
    restore(site)
    assert [row["is_on"] for row in site.rows("integrations", "list")] == [False]


@pytest.mark.long
def test_a_link_of_0_4_0_gets_its_charts_back_after_a_move(site: Site) -> None:
    site.edgectl("dashboard", "--wall", "--name", "lobby")
    edge_hub(site, "backup", str(site.folder / "backup"))
    with closing(sqlite3.connect(site.folder / "backup")) as backup, backup:  # as 0.4.0 stores it
        backup.execute(
            "UPDATE meta SET value = json_remove(value, '$[0].series') WHERE key = 'links'"
        )
    output = restore(site, "--keep-access")
    (before,) = site.rows("dashboard", "links")
    for command in re.findall(r"edgectl (dashboard .*)", output):
        site.edgectl(*shlex.split(command))
    assert site.rows("dashboard", "links") == [before | {"series": ["*"]}]
    site.edgectl("dashboard", "set-series", "lobby", "none")
    assert site.rows("dashboard", "links") == [before | {"series": []}]
    site.edgectl("dashboard", "set-series", "unknown", "none", code=3)


@pytest.mark.long
def test_expired_certificate_shows_in_the_list_and_in_doctor(site: Site) -> None:
    site.stop()
    with (site.state / "hub.toml").open("a") as settings:
        settings.write("certificate_days = 0.00003\n")
    site.start()
    issue(site, "kiosk")
    site.until("the expiry", lambda: "valid" not in site.edgectl("mqtt", "list").stdout)
    assert "kiosk" in site.edgectl("mqtt", "list").stdout
    assert site.rows("mqtt", "list") == []
    site.until("the alert", lambda: "kiosk" in site.edgectl("doctor").stdout)
    site.edgectl("mqtt", "revoke", "kiosk")
    assert "kiosk" not in site.edgectl("mqtt", "list").stdout
