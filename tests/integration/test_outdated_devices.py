"""`edgectl` beside an outdated device, and the last release's beside current ones.

The hub is real, and the devices are fakes.
"""

import json
import os
import subprocess

import pytest

from edge.documents import schemas
from tests.support import fake_devices, hubs, programs, registries, released_source

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3")
STEP = "edgectl upgrade"


class Fleet:
    """A site with three approved devices."""

    def __init__(self, site, devices, image):
        self.site = site
        self.devices = devices
        self.image = image
        self.environment = os.environ | {"EDGE_HOME": str(site.folder / "home")}

    def edgectl(self, *words, code=0):
        result = programs.run(
            programs.EDGECTL, words, environment=self.environment, folder=self.site.folder
        )
        assert result.returncode == code if code is not None else result.returncode, result.stderr
        return result.stdout + result.stderr if code != 0 else result.stdout

    def rows(self, *words):
        return json.loads(self.edgectl(*words, "-o", "json"))

    def deploy(self, workload, settings, code=0):
        path = self.site.folder / "shop.toml"
        path.write_text(f'name = "shop"\n[workload.{workload}]\nimage = "{self.image}"\n{settings}')
        return self.edgectl("deploy", "--yes", "-f", str(path), code=code)

    def report_release(self, name, capabilities):
        self.devices.puppets[name].schemas = capabilities
        self.devices.report(name)
        schema = schemas.reported_schema(capabilities)
        self.site.until(
            f"{name} reports schema {schema}",
            lambda: self.rows("describe", "node", name)["node"]["schema"] == schema,
        )

    def outdate(self, name):
        self.report_release(name, schemas.encode_capabilities(12, "0.4.0", ["replication"]))


@pytest.fixture
def fleet(tmp_path, tmp_path_factory):
    with (
        registries.registry(tmp_path_factory.mktemp("registry")) as registry,
        hubs.site(tmp_path) as site,
        fake_devices.device_runner() as devices,
    ):
        registry.image("web", "1")
        fleet = Fleet(site, devices, f"{registry.name}/web:1")
        hub = ("--hub", site.url, "--fingerprint", site.init())
        site.start()
        fleet.edgectl("fleet", "init", "shop", *hub, "--site", "a", "--no-passphrase")
        token = fleet.edgectl("token", "create", "--site", "a", "--uses=3")
        for name in NODES:
            devices.join(name, token)
        site.until("all report", lambda: all(e["address"] for e in fleet.rows("get", "nodes")))
        fleet.edgectl("node", "approve", *NODES)
        yield fleet


def test_every_view_names_the_step_and_the_others_get_the_replicas(fleet):
    fleet.outdate("n1")
    assert [each["state"] for each in fleet.rows("get", "nodes")] == ["not ready", "ready", "ready"]
    assert STEP in fleet.edgectl("get", "nodes")
    assert STEP in fleet.edgectl("describe", "node", "n1")
    assert STEP in fleet.edgectl("status", code=None)
    assert STEP in fleet.edgectl("doctor", code=None)
    fleet.deploy("web", "replicas = 3")
    assert {each["node"] for each in fleet.rows("ps")} == {"n2", "n3"}


def test_data_leaves_an_outdated_device_only_if_the_operator_gives_it_up(fleet):
    fleet.deploy("db", 'volumes = ["data:/data"]')
    source = fleet.rows("ps")[0]["node"]
    fleet.outdate(source)
    target = min(set(NODES) - {source})
    assert STEP in fleet.edgectl("move", "shop/db.1", "--to", target, "--yes", code=None)
    assert STEP in fleet.edgectl("node", "drain", source, code=None)
    assert fleet.rows("describe", "node", source)["node"]["scheduling"] == "active"
    fleet.edgectl("node", "drain", source, "--leave-data")


def test_the_last_edgectl_encrypts_compose_credentials_for_current_devices(fleet, tmp_path):
    """UNTIL 0.8.0: it signs them in plain text for a device that does not list `secret-files`."""
    service = {"image": fleet.image, "environment": {"DB_PASSWORD": "correct-horse-battery"}}
    compose = tmp_path / "compose.yaml"
    compose.write_text(json.dumps({"name": "shop", "services": {"web": service}}))
    command = (*released_source.edgectl(), "deploy", "--yes", "-f", compose)
    subprocess.run(command, cwd=tmp_path, env=fleet.environment, check=True)
    assert "correct-horse" not in fleet.edgectl("describe", "deployment", "shop", "-o", "json")
    delivered = (e for each in fleet.devices.puppets.values() for e in each.secrets.values())
    assert b"correct-horse-battery" in delivered
