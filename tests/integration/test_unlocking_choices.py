"""The choices of a join token: to boot offline, and to unlock from any address.

The tests share a lab, and run in order. n1 is a plain device at another site, for comparison.
"""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.encryption.reasons import Reason
from tests.support import labs
from tests.support.encrypted_lab import SHOP, THIEF, TIMEOUT, EncryptedLab, away_from_hub
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]
SITE = ("n2", "n3", "n4")
POWER_CUTS = 20
DELAY_MAX = 10.0
"""Seconds that an encrypted device may serve later than a plain one."""
MANIFEST = """name = "till"
[workload.web]
image = "REGISTRY/web:1"
every = "*"
ports = ["8080:80"]
[workload.db]
image = "REGISTRY/web:1"
require = { "tutti.encrypted" = "true" }
ports = ["8081:80"]
volumes = ["data:/d"]
failover = "available"
replicate = { every = "10s" }
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Iterator[EncryptedLab]:
    with labs.lab(tmp_path_factory.mktemp("choices"), "--profile=disk", "--site=plain:1") as lab:
        choices = ("--encrypt", "--boot-offline", "--unlock-from-anywhere")
        lab.edgectl("token", "create", "--site=shop", "--uses=3", *choices, "--file=join.toml")
        for _ in SITE:
            lab.lab("add", "--join", "join.toml")
        lab.edgectl("deploy", lab.manifest("till", MANIFEST), "--yes")
        site = EncryptedLab(lab)
        for device in SITE:
            site.wait_for(device, neighbours=[e for e in SITE if e != device], boots_offline=True)
        yield site


def database_hosts(site: EncryptedLab, devices=SITE) -> list[str]:
    return [each for each in devices if site.lab.fetch(each, port=8081)]


def find_store(site: EncryptedLab, device: str) -> Path:
    return site.hardware.layout.machine(device).podman_storage_dir


def has_copy(site: EncryptedLab, host: str) -> bool:
    standbys = (find_store(site, each) for each in SITE if each != host)
    return any(any(each.glob("volumes/.tutti-replication/**/rows")) for each in standbys)


def measure_boot(site: EncryptedLab, *devices: str) -> dict[str, float]:
    """Cut the power of these devices; return the seconds that each one then needs to serve."""
    site.hardware.power_off(*devices)
    started_at = {}
    for device in devices:
        site.hardware.power_on(device)
        started_at[device] = time.monotonic()
    seconds: dict[str, float] = {}

    def are_serving() -> bool:
        for device in filter(site.lab.fetch, started_at.keys() - seconds.keys()):
            seconds[device] = time.monotonic() - started_at[device]
        return len(seconds) == len(devices)

    wait(are_serving, "all devices serve", within=TIMEOUT)
    return seconds


def test_a_site_boots_without_the_hub_and_moves_nothing(site):
    hosts = database_hosts(site)
    (host,) = hosts
    (find_store(site, host) / "volumes/tutti-till_data/_data/rows").write_text("sold")
    wait(lambda: has_copy(site, host), "the first copy", within=TIMEOUT)
    site.lab.cut_hub_and_broker()
    delays = []
    for _ in range(POWER_CUTS):
        seconds = measure_boot(site, *SITE, "n1")
        assert wait(lambda: database_hosts(site), "the database", within=TIMEOUT) == hosts
        plain = seconds.pop("n1")
        delays.append(max(seconds.values()) - plain)
        print(f"plain {plain:.1f} s, encrypted {max(seconds.values()):.1f} s", flush=True)
    assert not any(site.events(each, "takeover") for each in SITE)
    assert not any("diverged" in text for each in SITE for text in site.events(each, "replication"))
    assert max(delays) <= DELAY_MAX


def test_two_returning_devices_fail_over_the_third(site):
    (host,) = database_hosts(site)
    others = [each for each in SITE if each != host]
    site.hardware.power_off(*SITE)
    site.power_on(*others)
    wait(lambda: database_hosts(site, others), "the failover", within=600, every=1)
    site.power_on(host)
    site.lab.lab("heal")
    site.wait_until_unlocked(*SITE)


def test_a_device_boots_offline_only_with_the_named_neighbour(site):
    choice = ("--encrypt", "--boot-offline-with", "n2")
    site.lab.edgectl("token", "create", "--site=shop", *choice, "--file=named.toml")
    site.lab.lab("add", "--join", "named.toml")
    site.refresh()
    site.wait_for("n5", neighbours=["n2"], boots_offline=True)
    site.hardware.power_off("n2", "n5")
    site.power_on("n5")
    site.assert_stay_locked("n5", hub_problem=Reason.HUB_AT_SITE)
    site.hardware.power_off("n3", "n4")
    site.power_on("n2")
    site.wait_until_unlocked("n5", "n2")
    assert site.last_unlocker("n5") == "n2"


def test_the_hub_unlocks_from_anywhere_unless_it_runs_at_the_site(site):
    assert "hub" not in site.unlockers("n2")
    site.hardware.power_off("n5")  # it is outside the smaller subnet
    site.power_on("n3")
    with away_from_hub(site.lab):
        site.move(SHOP, "n2")
        site.power_cycle("n2")
        site.wait_for("n2", is_locked=False, has_hub=True)
        site.hardware.power_off("n2", "n3")
        site.move(THIEF, "n2")
        site.power_on("n2")
        site.wait_for("n2", is_locked=False, last_address=THIEF)
    assert site.last_unlocker("n2") == "the hub"
