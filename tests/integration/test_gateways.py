"""docs/examples/gateways at two customers, with real Node-RED, Mosquitto, pymodbus and restic.

The tests share one lab and run in order.
"""

import json
import os
import shutil
from contextlib import suppress
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from tests.support import gateways, image_builders, labs, lan_host, programs, restic
from tests.support.labs import wait
from tests.support.podman_box import podman_box
from tests.support.remote_access import forwarded

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

DEVICES = {"bakery": "n1", "hotel": "n2"}
SECRETS = {"backup-password": "passwords", "backup-login": "logins"}
PATIENCE = 360.0
EDITED_LABEL = "The hotel's own flow"


def prepare_site(lab, site):
    lab.edgectl("node", "approve", DEVICES[site])
    lab.edgectl("node", "label", DEVICES[site], f"meter={lab.layout.host_address}")
    for secret, folder in SECRETS.items():
        lab.edgectl("secret", "generate", f"energy/{secret}", "--site", site)
        lab.edgectl("secret", "export", f"energy/{secret}", str(lab.folder / folder))
    return (lab.folder / "logins" / site).read_text().strip()


def deploy(lab):
    done = programs.run(
        programs.EDGECTL,
        ("deploy", "--yes", "--timeout=15m"),
        environment={**lab.environment, "EDGE_BUILDER": str(lab.folder / "podman")},
        folder=lab.folder / "project",
    )
    print(done.stderr, done.stdout)
    assert done.returncode == 0, lab.logs()


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with (
        labs.lab(tmp_path_factory.mktemp("gateways"), "--site", "bakery:1,hotel:1") as lab,
        lan_host.attach_host(lab) as workstation,
        podman_box(f"gateways{os.getpid()}") as box,
        gateways.meter(lab.layout.host_address),
    ):
        gateways.push_base_images(lab)
        builder = image_builders.podman_program(box, Path("/run/netns", workstation.namespace))
        logins = {site: prepare_site(lab, site) for site in DEVICES}
        backups = restic.BackupServer(
            lab.folder / "backups", lab.layout.host_address, logins=logins
        )
        with backups:
            project = shutil.copytree(gateways.EXAMPLE, lab.folder / "project")
            (project / ".env").write_text(f"BACKUP_SERVER=http://{backups.host}:{backups.port}\n")
            (lab.folder / "podman").symlink_to(builder)
            deploy(lab)
            yield lab


def ask_node_red(lab, site, path, body=None):
    def ask():
        request = Request(f"{url}{path}", body, {"Content-Type": "application/json"})  # noqa: S310
        with suppress(OSError), urlopen(request, timeout=60) as response:  # noqa: S310 - HTTP
            return response.read() or (body and b"{}")

    with forwarded(lab, f"energy/nodered~{site}", "0:1880") as url:
        return json.loads(wait(ask, f"{path} of Node-RED", within=PATIENCE, every=2))


@pytest.mark.parametrize("site", DEVICES)
def test_node_red_receives_the_meters_reading(lab, site):
    assert ask_node_red(lab, site, "/reading")["power"] == gateways.WATTS


def test_only_the_customer_with_the_lower_limit_has_an_alert(lab):
    def states():
        rows = lab.rows("metrics", "energy")
        return {(e["site"], e["sensor"], e["metric"]): (e["value"], e["state"]) for e in rows}

    def alerts():
        return [each for each in lab.rows("alerts") if each["kind"] == "metric-limit"]

    (alert,) = wait(alerts, "the alert", within=PATIENCE, every=5)
    assert alert["sites"] == ["bakery"]
    wait(lambda: len(states()) == 4, "all series", within=PATIENCE, every=5)
    assert states() == {
        ("bakery", "main", "power_watts"): (gateways.WATTS, "above"),
        ("hotel", "main", "power_watts"): (gateways.WATTS, "ok"),
        **{(e, "main", "energy_kwh_total"): (gateways.KILOWATT_HOURS, "ok") for e in DEVICES},
    }


def test_replaced_device_gets_its_customers_flows_from_the_backup(lab):
    def backups():
        listed = (lab.rows_or_none("volumes") or {}).get("backups", ())
        return [each["time"] for each in listed if each["node"] == "n2"]

    def hotel_device():
        rows = (each for each in lab.rows("get", "nodes") if each["state"] != "revoked")
        return next((each for each in rows if each["name"] == "n2"), {})

    def saved_flows():
        password = (lab.folder / "passwords/hotel").read_text()
        words = ("dump", "--no-lock", "latest", "/data/flows/flows.json")
        return restic.run(lab.folder / "backups/hotel/energy", password, *words, code=None).stdout

    wait(backups, "the first backup", within=PATIENCE, every=5)
    flows = ask_node_red(lab, "hotel", "/flows")
    flows[0]["label"] = EDITED_LABEL
    ask_node_red(lab, "hotel", "/flows", json.dumps(flows).encode())
    every_minute = 'services: { nodered: { x-edge: { backup: { at: "* * * * *" } } } }'
    (lab.folder / "project/compose.override.yaml").write_text(every_minute)
    deploy(lab)
    wait(lambda: EDITED_LABEL in saved_flows(), "the edit's backup", within=PATIENCE, every=5)

    old_id = hotel_device()["id"]
    lab.lab("kill", "n2")
    wait(lambda: hotel_device()["state"] != "ready", "the loss", within=PATIENCE, every=2)
    join = str(lab.folder / "join.toml")
    lab.edgectl("node", "replace", "n2", "--yes", "--powered-off", "--file", join, "--no-wait")
    lab.lab("wipe", "n2", "--join", join)
    wait(lambda: hotel_device().get("id", old_id) != old_id, "the new device", within=PATIENCE)
    lab.edgectl("node", "replace", "n2", "--new-id", hotel_device()["id"], "--timeout=10m")
    wait(lambda: all(e["healthy"] for e in lab.rows("ps")), "the restore", within=PATIENCE, every=5)
    assert ask_node_red(lab, "hotel", "/flows")[0]["label"] == EDITED_LABEL
    assert ask_node_red(lab, "hotel", "/reading")["power"] == gateways.WATTS


def test_customer_leaves(lab):
    lab.edgectl("node", "revoke", "n1", "--wipe", "--yes")
    for secret in SECRETS:
        lab.edgectl("secret", "remove", f"energy/{secret}", "--site", "bakery", "--yes")
    lab.edgectl("metrics", "forget", "energy", "--site", "bakery", "--yes")
    assert {each["site"] for each in lab.rows("metrics", "energy")} == {"hotel"}
