"""Installation on bare Debian machines, following docs/start/install.md.

`./dev night` builds the packages, boots VMs and installs with apt. Unlike the lab, these machines
use only cgroup v2, managed by systemd.
"""

import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support import debian, first_setup
from tests.support.debian import Machine, machines
from tests.support.firmware import wait_for_answer
from tests.support.first_setup import PORT, CommandCounter
from tests.support.labs import ROOT, Lab, lab

MAX_COMMANDS = 6
"""The most commands that setting up two devices may take."""
SAFE = """\
name = "safe"

[workload.safe]
image = "REGISTRY/web:user"
every = "*"
ports = ["8081:80"]
secrets = { key = "/run/secrets/key" }
volumes = ["kept:/kept"]
tmpfs = ["/cache"]
resources = { memory = "32MiB" }
security = { read_only = true }
command = ["/bin/sh", "-ec", '''
if (: > /x) 2> /dev/null; then echo "the image can be changed"; exit 1; fi
: > /dev/shm/x
: > /kept/x
: > /cache/x
[ "$(cat /run/secrets/key)" = hunter2 ]
[ "$(cat /sys/fs/cgroup/memory.max)" = 33554432 ]
exec httpd -f -p 80 -h /www
''']
"""
"""Checks its own settings, and exits if one is missing."""
GREEDY = """\
name = "greedy"

[workload.greedy]
image = "REGISTRY/web:1"
resources = { memory = "32MiB" }
command = ["/bin/busybox", "tail", "/dev/zero"]
"""
TALK = """\
name = "talk"

[workload.db]
image = "REGISTRY/web:1"
serves = [80]

[workload.caller]
image = "REGISTRY/web:1"
every = "*"
health = { command = ["/bin/busybox", "sh", "-c", '''
busybox wget -q -O /dev/null http://db/ && busybox nslookup -type=a db.talk.internal
'''], every = "2s", timeout = "20s", start_period = "60s" }
"""
"""A caller is healthy if it reaches db by name."""

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]


@dataclass(frozen=True, slots=True)
class Shop:
    """A hub, where the operator sits as well, and two devices."""

    hub: Machine
    devices: tuple[Machine, ...]
    person: CommandCounter
    registry: str
    packages: Path

    def deploy(self, text: str, *, code: int = 0) -> str:
        """Deploy a manifest and return the output."""
        content = text.replace("REGISTRY", self.registry).encode()
        line = "edgectl deploy --yes --timeout 10m -"
        return self.hub.type(line, content, code)


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the folder that `./dev package` fills."""
    folder = tmp_path_factory.mktemp("dist")
    build = (sys.executable, "-m", "edge.tools.image.package.build", folder)
    subprocess.run(build, cwd=ROOT, check=True)
    return folder


@pytest.fixture(scope="module")
def switch(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Return a lab for its switch and its registry."""
    with lab(tmp_path_factory.mktemp("lab"), "--nodes", "1") as made:
        yield made


@pytest.fixture(scope="module", params=debian.SUITES)
def shop(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    packages: Path,
    switch: Lab,
) -> Iterator[Shop]:
    """A fleet installed on three machines as a new user would do it."""
    folder = tmp_path_factory.mktemp(request.param)
    disk = debian.install(folder, request.param, packages)
    with machines(switch, disk, "hub", "till-1", "till-2") as (hub, *devices):
        for name in ("hub", "edgectl"):
            hub.put(next(packages.glob(f"tutti-{name}_*_amd64.deb")))
        person = first_setup.tutti(switch.registry, hub, *devices)
        yield Shop(hub, tuple(devices), person, switch.registry, packages)


def test_installs_a_fleet_with_six_commands(shop: Shop) -> None:
    """Hub and operator on one machine, two devices, and a container that answers."""
    print(f"\n{len(shop.person.typed)} commands, {shop.person.seconds:.0f} s")
    assert len(shop.person.typed) <= MAX_COMMANDS
    shop.hub.type("edgectl doctor")


def test_container_gets_the_settings_of_its_manifest(shop: Shop) -> None:
    """Uses Debian's Podman, runtime and cgroups."""
    shop.hub.type("edgectl secret set safe/key --from-file - --yes", b"hunter2")
    shop.deploy(SAFE)
    assert "out of memory" in shop.deploy(GREEDY, code=6)
    shop.hub.type("edgectl delete greedy --yes && edgectl delete safe --yes")


def test_containers_call_each_other_by_name(shop: Shop) -> None:
    """With the WireGuard, nftables and runtime that Debian has."""
    shop.deploy(TALK)
    kinds = [each.type("ip -details link show type wireguard") for each in shop.devices]
    assert all("wireguard" in kind for kind in kinds)
    shop.hub.type("edgectl delete talk --yes")


def test_device_restarts_its_containers_after_a_power_cut(shop: Shop) -> None:
    device = shop.devices[1]
    device.cut_power()
    device.start()
    wait_for_answer(f"http://{device.address}:{PORT}/")


def test_upgrade_keeps_containers_and_purge_removes_everything(shop: Shop) -> None:
    """Removal without purge keeps the state."""
    device = shop.devices[0]
    package = next(shop.packages.glob("tutti-node_*_amd64.deb"))
    device.put(package)
    ask = "podman inspect -l --format '{{.State.Pid}}'"
    before = device.type(ask)
    device.type(f"apt-get install -qy --reinstall ./{package.name}")
    device.type("systemctl is-active edge-node edge-guard")
    assert device.type(ask) == before
    device.type("apt-get remove -qy tutti-node && test -d /var/lib/tutti-node")
    assert device.type(ask) == before
    device.type("apt-get purge -qy tutti-node && test ! -e /var/lib/tutti-node")
    assert device.type("podman ps -aq") == ""
