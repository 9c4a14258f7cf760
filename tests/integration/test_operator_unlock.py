"""An operator's work with encrypted devices. The tests share a lab, and run in order.

n1 is plain, and n2 and n3 are encrypted. The hub runs at their site, so it does not unlock them.
"""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.support import browser, labs
from tests.support.console_actions import act, add_operator
from tests.support.encrypted_lab import ELSEWHERE, THIEF, EncryptedLab
from tests.support.labs import wait
from tests.support.podman_box import run

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]
ENCRYPTED = ("n2", "n3")
MARKER = "the card number of a customer"
DATA = "volumes/tutti-shop_data/_data/sales"
TIMEOUT = 180.0
MANIFEST = """name = "shop"
[workload.db]
image = "REGISTRY/web:1"
require = { "tutti.encrypted" = "true" }
ports = ["8080:80"]
volumes = ["data:/d"]
secrets = { password = "/password" }
failover = "available"
replicate = { every = "10s" }
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Iterator[EncryptedLab]:
    with labs.lab(tmp_path_factory.mktemp("operator"), "--profile=disk", "--site=shop:1") as lab:
        lab.edgectl("token", "create", "--site=shop", "--uses=2", "--encrypt", "--file=join.toml")
        for _ in ENCRYPTED:
            lab.lab("add", "--join", "join.toml")
        lab.edgectl("secret", "set", "shop/password", "--from-file=-", given=MARKER)
        lab.edgectl("deploy", lab.manifest("shop", MANIFEST), "--yes")
        site = EncryptedLab(lab)
        (store(site, serving(site)) / DATA).write_text(MARKER)
        for device, other in (ENCRYPTED, ENCRYPTED[::-1]):
            site.wait_for(device, neighbours=[other])
        yield site


def store(site: EncryptedLab, device: str) -> Path:
    return site.lab.layout.machine(device).podman_storage_dir


def serving(site: EncryptedLab) -> str:
    def find() -> str:
        return next(filter(site.lab.fetch, ENCRYPTED), "")

    return wait(find, "the database serves", within=TIMEOUT, every=0.5)


def has_marker(site: EncryptedLab, device: str) -> bool:
    files = store(site, device).rglob("sales")
    return any(each.read_text() == MARKER for each in files)


def inventory(site: EncryptedLab) -> dict[str, str]:
    return {row["name"]: row["encryption"] for row in site.lab.rows("get", "inventory")}


def audit_entries(site: EncryptedLab, action: str) -> list[str]:
    entries = map(json.loads, site.lab.edgectl("audit", "-o", "json").stdout.splitlines())
    return [e["node"] for e in entries if (e["type"], e.get("action")) == ("verified", action)]


def lock_site(site: EncryptedLab) -> None:
    """Cut the power, and wait until the hub has each device's request and its verdict."""
    site.power_cycle(*ENCRYPTED)

    def are_locked() -> bool:
        status = site.lab.edgectl("status", code=None).stdout
        return all(f"edgectl node unlock {each}" in status for each in ENCRYPTED)

    wait(are_locked, "status names the remedy", within=TIMEOUT, every=3)


def test_the_plain_neighbour_gets_no_secret_and_no_copy(site):
    wait(lambda: all(has_marker(site, e) for e in ENCRYPTED), "the copy", within=TIMEOUT, every=1)
    holders = [e for e in ("n1", *ENCRYPTED) if any(site.state(e).rglob("secret*password*"))]
    assert holders == [*ENCRYPTED]
    assert not has_marker(site, "n1")
    assert inventory(site) == {"n1": "no", "n2": "yes", "n3": "yes"}
    assert "only an operator can unlock n2" in site.lab.edgectl("doctor", code=None).stdout


def test_a_locked_site_fails_nothing_over_to_it_and_suggests_no_loss(site):
    lock_site(site)
    assert inventory(site) == {"n1": "no", "n2": "locked", "n3": "locked"}
    for command in ("status", "doctor", "alerts", "ps", "why shop"):
        result = site.lab.edgectl(*command.split(), code=None)
        print(result.stdout, result.stderr)
        for remedy in ("node replace", "accept-loss", "volumes promote", "--leave-data"):
            assert remedy not in result.stdout + result.stderr
    assert "shop" not in site.lab.run("n1", "podman ps -a; podman volume ls")


def test_only_a_confirming_fleet_wide_operator_unlocks(site):
    scoped = add_operator(site.lab, "scoped", "--scope=shop", "--site=shop", "--host")
    unlock = ("node", "unlock", "n2", "--yes")
    assert "fleet-wide" in scoped.edgectl(*unlock, code=ExitCode.NOT_ALLOWED).stderr
    later = add_operator(site.lab, "later")
    assert "--key" in later.edgectl(*unlock, code=ExitCode.NOT_ALLOWED).stderr
    site.lab.edgectl("node", "unlock", "n1", "--yes", code=ExitCode.FAILURE)
    site.lab.edgectl("node", "unlock", "n2", code=ExitCode.FAILURE)
    site.lab.edgectl(*unlock, code=ExitCode.FAILURE)  # a private address identifies no site
    assert not any(map(site.has_key, ENCRYPTED))

    # An operator who was added meanwhile has no slot, as after `fleet recover`.
    (root_key,) = (site.lab.folder / "home").rglob("root.key")
    address = site.lab.address("n2")
    later.edgectl("node", "unlock", "n2", f"--address={address}", f"--key={root_key}")
    unlocked = {"n1": "no", "n2": "yes", "n3": "yes"}
    wait(lambda: inventory(site) == unlocked, "n2 unlocks n3", within=TIMEOUT, every=2)
    assert has_marker(site, serving(site))
    assert "n2" in audit_entries(site, "unlock")


def test_a_new_address_needs_more_than_yes(site):
    site.move(THIEF, "n2")
    site.move(ELSEWHERE, "n3")
    lock_site(site)
    refused = site.lab.edgectl("node", "unlock", "--site=shop", "--yes", code=ExitCode.FAILURE)
    assert THIEF in refused.stderr
    site.lab.edgectl("node", "unlock", "n2", f"--address={ELSEWHERE}", code=ExitCode.FAILURE)
    assert not any(map(site.has_key, ENCRYPTED))


def test_the_console_unlocks(site):
    prefix = browser.network_prefix(site.lab, "broker")
    with (
        browser.started(site.lab.folder, prefix) as chromium,
        browser.open_console(chromium, site.lab.environment, prefix) as page,
    ):
        act(page, "/nodes/n3", "Unlock n3", typed="n3")
    assert has_marker(site, serving(site))
    site.wait_until_unlocked(*ENCRYPTED)


def test_a_revoked_device_opens_only_as_a_mounted_disk(site, tmp_path):
    site.hardware.power_off("n2")
    site.lab.edgectl("node", "revoke", "n2", "--yes")
    site.lab.edgectl("node", "unlock", "n2", "--yes", code=ExitCode.NOT_FOUND)
    with ExitStack() as mounts:
        for source, name in ((site.state("n2"), "tutti-node"), (store(site, "n2"), "containers")):
            target = tmp_path / "var/lib" / name
            target.mkdir(parents=True)
            run("mount", "--bind", str(source), str(target))
            mounts.callback(run, "umount", str(target))
        assert not has_marker(site, "n2")
        site.lab.edgectl("node", "unlock", f"--mounted={tmp_path}")
        assert has_marker(site, "n2")


def test_a_wipe_logs_the_destruction_of_a_key_only_if_there_was_one(site):
    site.lab.edgectl("node", "revoke", "n1", "n3", "--wipe", "--yes")
    assert audit_entries(site, "key-destroyed") == ["n3"]
    assert not site.has_key("n3")
