"""Under systemd, a device backs up, is wiped and restores, and fills a volume from a folder."""

import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.stock.device import Device
from tests.support import packaged_fleet, restic
from tests.support.firmware import SITE

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]
MANIFEST = """\
name = "till"

[workload.db]
image = "REGISTRY/web:user"
every = "site"
sites = ["SITE"]
command = ["/bin/sh", "-c", "echo confidential-log; trap 'exit 0' TERM; sleep 7200 & wait"]
secrets = { key = "/run/secrets/key" }
volumes = ["data:/data"]

[workload.db.backup]
repository = "SERVER@{site}"
image = "REGISTRY/restic:1"
password_secret = "password"
at = "* * * * *"
"""
FOLDER = "/var/lib/containers/storage/volumes/tutti-till_data/_data"
WRITE_FILES = f"""\
cd {FOLDER} && mkdir -m 700 private && echo confidential-row >private/rows &&
chmod 600 private/rows && chmod g+s private && chown -R 999:998 private
"""
"""Only a process with capabilities can read these files, or create them again."""
LIST_FILES = f"cd {FOLDER} && find . -printf '%p %U:%G %m\\n' | sort && cat private/rows"
FIND_DATA = (
    "grep -rlsED skip 'confidential-(row|key|log)'"
    " /var/lib/containers/storage/volumes /var/lib/tutti-node /run/tutti-* || :"
)
RESTARTS = "systemctl show -p NRestarts --value edge-node"
CAP_DAC_OVERRIDE = 1 << 1
SECCOMP_FILTER = "2"


@pytest.fixture
def till(tmp_path: Path) -> Iterator[Device]:
    """Return the only device of a site, with the package of this checkout."""
    deb = packaged_fleet.build_package(tmp_path)
    with packaged_fleet.packaged_fleet(tmp_path, 1) as (fleet, (device,)):
        restic.push_image(fleet, reference="restic:1")
        packaged_fleet.apt_install(device, deb)
        device.join()
        fleet.edgectl("node", "approve", device.name)
        yield device
        for command in ("ps", "status", "events"):
            print(fleet.edgectl(command, code=None).stdout)


def wait_for_backup(device: Device) -> None:
    """Wait for a backup whose local copy was made after this call."""

    def newest() -> float:
        return max((each["time"] for each in device.lab.rows("volumes")["backups"]), default=0.0)

    since = time.time()
    for _ in range(2):  # the first one may upload a copy from before the call
        device.wait(lambda since=since: newest() > since, "a backup")
        since = newest()


def check_sandbox(device: Device) -> None:
    """The test would prove nothing if systemd left out the sandbox inside a container."""
    pid = device.run("systemctl show -p MainPID --value edge-node")
    status = dict(re.findall(r"(\w+):\s*(.*)", device.run(f"cat /proc/{pid}/status")))
    assert not int(status["CapEff"], 16) & CAP_DAC_OVERRIDE
    assert status["Seccomp"] == SECCOMP_FILTER
    assert device.succeeds(f"nsenter --mount -t {pid} test -d {FOLDER} -a ! -w {FOLDER}")


def check_wipe(device: Device) -> None:
    assert device.run(FIND_DATA)
    device.lab.edgectl("node", "revoke", device.name, "--wipe", "--yes")
    assert not device.run(FIND_DATA)
    assert not device.run("podman ps -aq; podman volume ls -q; podman images -q")
    assert not device.run("find /var/lib/tutti-node /run/tutti-* -name '*till*'")
    assert device.run(RESTARTS) == "0"


def test_a_wiped_device_restores_its_backup(till: Device) -> None:
    fleet = till.lab
    with restic.BackupServer(fleet.folder / "rest", fleet.layout.host_address) as server:
        till.set_secret("till/key", "confidential-key")
        till.set_secret("till/password", "invented")
        till.deploy(MANIFEST.replace("SITE", SITE).replace("SERVER", server.url("")))
        check_sandbox(till)
        till.run(WRITE_FILES)
        files = till.run(LIST_FILES)
        wait_for_backup(till)
        check_wipe(till)

        till.run("edge-node uninstall --purge --yes")
        till.join(is_replacement=True)
        (new,) = (e for e in fleet.rows("get", "nodes") if e["name"] == till.name)
        fleet.edgectl("node", "replace", till.name, "--new-id", new["id"], "--timeout", "10m")
        till.wait(lambda: till.containers("till"), "the restore")
        assert till.run(LIST_FILES) == files


def test_a_volume_is_filled_from_the_folders_of_a_docker_host(till: Device) -> None:
    def copy(source: str, name: str, code: int = 0) -> str:
        words = ("volumes", "restore", "--from-device", source, f"till/{name}@{till.name}")
        return till.lab.edgectl(*words, code=code).stderr

    docker = "/var/lib/docker/volumes/till_data/_data"
    home = "/home/me/till"
    for folder in (docker, home):
        till.run(f"umask 077; mkdir -p {folder}; {WRITE_FILES.replace(FOLDER, folder)}")
    files = till.run(LIST_FILES.replace(FOLDER, docker))
    copy(docker, "data")
    check_sandbox(till)
    assert till.run(LIST_FILES) == files
    for private in ("/", "/var/lib", "/var/lib/tutti-node", FOLDER):
        assert "belongs to" in copy(private, "other", code=1)
    assert "mount --bind" in copy(home, "home", code=1)
    till.run("mount --bind /home/me /mnt")
    copy("/mnt/till", "home")
    assert till.run(LIST_FILES.replace("till_data", "till_home")) == files
