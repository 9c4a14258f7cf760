"""Pages 2 to 6 of docs/start, on encrypted lab devices with real PostgreSQL, restic and ntfy.

test_first_fleet.py follows page 1, and runs a join command.
"""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support import getting_started, replacements, restic
from tests.support.getting_started import DEVICES, Reader
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

PATIENCE = 240.0
FIRST_PAIR = {DEVICES["shop-1a"], DEVICES["shop-1b"]}
LONE_DEVICE = DEVICES["shop-2a"]


def serving_device(lab: Lab, site: str) -> str | None:
    """Return the device on which both of a site's services are healthy."""
    rows = lab.rows_or_none("ps", "--site", site)
    devices = [row["node"] for row in rows if row["healthy"]]
    return devices[0] if len(devices) == 2 and len(set(devices)) == 1 else None


def wait_until_serving(lab: Lab, site: str, devices: set[str]) -> None:
    wait(lambda: serving_device(lab, site) in devices, f"{site} serves", within=PATIENCE, every=2)


def wait_for_notification(reader: Reader, word: str) -> None:
    wait(lambda: word in reader.notifications(), f"ntfy gets {word}", within=PATIENCE, every=2)


def enrol_the_first_site(reader: Reader) -> None:
    reader.type("first-site.md#enrol-the-devices")
    join_file = reader.join_file()
    for _ in FIRST_PAIR:
        reader.lab.lab("add", "--join", join_file, "--no-approve")
    reader.type("first-site.md#enrol-the-devices", 1)
    reader.type("first-site.md#enrol-the-devices", 2)
    reader.type("first-site.md#give-the-site-an-address")


def deploy_the_project(reader: Reader) -> None:
    reader.save_compose_file("deploy")
    reader.type("deploy.md#deploy-it")
    assert "Welcome to nginx" in reader.type("deploy.md#deploy-it", 1)
    reader.type("deploy.md#deploy-it", 2)


def set_up_backups_and_alerts(reader: Reader) -> None:
    reader.save_compose_file("deploy", "backups-and-alerts")
    reader.type("backups-and-alerts.md#back-up-the-data")
    reader.type("backups-and-alerts.md#back-up-the-data", 1)
    password = (reader.lab.folder / "passwords/shop-1").read_text()
    assert restic.snapshots(reader.lab.folder / "s3/backups/shop-1/shop", password)
    reader.type_on_hub("backups-and-alerts.md#receive-alerts")
    assert reader.notifications()
    reader.type_on_hub("backups-and-alerts.md#back-up-the-hub")
    assert (reader.lab.folder / "hub.backup").exists()


def add_the_second_site(reader: Reader) -> None:
    reader.type("second-site.md#enrol-its-device")
    reader.lab.lab("add", "--join", reader.join_file(), "--no-approve")
    reader.type("second-site.md#enrol-its-device", 1)
    reader.type("second-site.md#give-it-its-secrets")
    wait_until_serving(reader.lab, "shop-2", {LONE_DEVICE})
    reader.type("second-site.md#give-it-its-secrets", 1)
    reader.type("second-site.md#give-it-its-secrets", 2)
    assert "Welcome to nginx" in reader.lab.fetch(LONE_DEVICE)
    reader.type("second-site.md#check-the-fleet")


def lose_one_of_two_devices(reader: Reader) -> None:
    lab = reader.lab
    reader.type("failures.md#lose-one-of-two-devices")
    lost = serving_device(lab, "shop-1")
    assert lost in FIRST_PAIR
    lab.lab("kill", lost)
    wait_until_serving(lab, "shop-1", FIRST_PAIR - {lost})
    output = reader.type("failures.md#lose-one-of-two-devices", 1)
    assert "Welcome to nginx" in output
    assert "coffee" in output
    wait_for_notification(reader, "data-left-behind")
    lab.lab("boot", lost)
    wait(lambda: replacements.row(lab, lost)["state"] == "ready", "its return", within=PATIENCE)


def unlock_after_a_power_cut(reader: Reader) -> None:
    """The lab's hub shares the devices' LAN, so it may not unlock them."""
    reader.lab.lab("kill", LONE_DEVICE)
    reader.lab.lab("boot", LONE_DEVICE)
    wait_for_notification(reader, "locked")
    reader.type("failures.md#unlock-a-site-after-a-power-cut")
    wait(lambda: reader.lab.fetch(LONE_DEVICE), "shop-2 answers", within=PATIENCE, every=2)
    wait_until_serving(reader.lab, "shop-2", {LONE_DEVICE})


def replace_the_lone_device(reader: Reader) -> None:
    lab = reader.lab
    section = "failures.md#replace-a-device-and-restore-its-backup"
    reader.type(section)
    replacements.cut_power(lab, LONE_DEVICE)
    with ThreadPoolExecutor() as background:
        replacement = background.submit(reader.type, section, 1)
        lab.lab("wipe", LONE_DEVICE, "--join", reader.join_file())
        replacement.result()
    wait(lambda: lab.fetch(LONE_DEVICE), "shop-2 answers", within=PATIENCE, every=2)
    wait_until_serving(lab, "shop-2", {LONE_DEVICE})
    assert "tea" in reader.type(section, 2)


def undo_a_mistake(reader: Reader) -> None:
    listing = reader.type("failures.md#undo-a-mistake")
    backups = reader.lab.rows("volumes")["backups"]
    newest = max((e for e in backups if e["node"] in FIRST_PAIR), key=lambda e: e["counter"])
    assert newest["id"] in listing
    assert "coffee" in reader.type("failures.md#undo-a-mistake", 1, ID=newest["id"])


def test_the_pages_lead_to_two_encrypted_sites_that_survive_failures(tmp_path: Path) -> None:
    with getting_started.reader(tmp_path) as reader:
        enrol_the_first_site(reader)
        deploy_the_project(reader)
        set_up_backups_and_alerts(reader)
        add_the_second_site(reader)
        lose_one_of_two_devices(reader)
        unlock_after_a_power_cut(reader)
        replace_the_lone_device(reader)
        undo_a_mistake(reader)

        nodes = (row for row in reader.lab.rows("get", "nodes") if row["state"] == "ready")
        encrypted = {row["name"] for row in nodes if "tutti.encrypted" in row["labels"]}
        assert encrypted == set(DEVICES.values())
        assert {row["site"] for row in reader.lab.rows("ps")} == {"shop-1", "shop-2"}
        assert reader.typed == getting_started.shell_blocks()
