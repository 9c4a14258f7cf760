"""The commands of docs/guides/hub-container.md, under Docker Compose.

A second machine is the laptop and the device. No registry or mirror is in reach, so the base image
is built with mmdebstrap, and already has the Debian packages that the hub depends on.
"""

import json
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from edge.install import packages
from edge.tools.image.content import tools
from edge.tools.image.package import build
from edge.tools.lab.layout import LabLayout
from edge.util.units import GIB, MIB
from tests.bench import dockerd
from tests.support import debian, first_fleet, labs, manual, packaged_fleet, recipes, releases
from tests.support.bare_root import Root
from tests.support.first_fleet import DEVICE, HUB, shell
from tests.support.install_guide import find_one
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

PAGE = "guides/hub-container.md"
START, COPY_CA, WRITE_FILE, BACK_UP, RESTORE, UPGRADE = manual.code_blocks(PAGE, "sh")
(SETTINGS,) = manual.code_blocks(PAGE, "yaml")
ROUTER_SETTINGS = "\n".join(recipes.lines("guides/proxy.md#in-a-container"))
CLOSE_BROKER_PORT = (
    "table inet closed { chain out { type filter hook output priority 0; tcp dport 8883 drop; }; }"
)
BASE_PACKAGES = ("ca-certificates", "haproxy", "tzdata", *packages.HUB_PACKAGES)
CONTAINER = "tutti-hub-1"
PACKAGE = "tutti-hub_*_amd64.deb"


@dataclass(frozen=True, slots=True)
class Server:
    """A machine with Docker, and the folder with the Compose file."""

    layout: LabLayout
    folder: Path

    def run(self, script: str, code: int = 0) -> str:
        compose = shutil.which("docker-compose")
        assert compose, "run this through ./dev, which installs Docker Compose"
        script = script.replace("docker compose", compose).replace("docker ", f"{dockerd.DOCKER} ")
        daemon = {"DOCKER_HOST": dockerd.host(self.layout.nodes[0])}
        done = subprocess.run(
            ("sh", "-ec", script.replace("/srv/", f"{self.folder.parent}/")),
            cwd=self.folder,
            env=dockerd.environment(self.layout) | daemon,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == code, f"{script}\n{done.stdout}"
        return done.stdout

    def in_hub(self, *command: str, code: int = 0) -> str:
        return self.run(f"docker exec {CONTAINER} {shlex.join(command)}", code)

    def inspect(self) -> dict[str, Any]:
        return json.loads(self.run(f"docker inspect {CONTAINER}"))[0]


def base_image() -> Path:
    """Return the root file system of Debian 13 as a tar file, built once."""
    archive = debian.CACHE / f"trixie-{'-'.join(BASE_PACKAGES)}.tar"
    if not archive.exists():
        debian.CACHE.mkdir(mode=0o700, parents=True, exist_ok=True)
        unfinished = archive.with_suffix(".part.tar")
        tools.run_command(
            *("mmdebstrap", "--variant=minbase", f"--include={','.join(BASE_PACKAGES)}"),
            *('--customize-hook=: >"$1/etc/apt/sources.list"', "trixie", unfinished),
            timeout=debian.BUILD_TIMEOUT,
        )
        unfinished.replace(archive)
    return archive


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return releases.build_release(tmp_path_factory.mktemp("release") / "dist")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, dist: Path) -> Iterator[Server]:
    folder = tmp_path_factory.mktemp("hub")
    for pattern in (PACKAGE, *build.CONTAINER_FILES):
        shutil.copy(*dist.glob(pattern), folder)
    (folder / "compose.override.yaml").write_text(SETTINGS)
    base_name = find_one(r"^FROM (\S+)", (folder / "Containerfile").read_text())
    state = tmp_path_factory.mktemp("d")
    with labs.subnet() as octet, dockerd.run_daemons(state, octet, 1) as (layout, _):
        machine = Server(layout, folder)
        machine.run(f"docker import {base_image()} {base_name}")
        yield machine


@pytest.fixture(scope="module", autouse=True)
def device(tmp_path_factory: pytest.TempPathFactory, server: Server, dist: Path) -> Iterator[Root]:
    """Return a device that got its package from the hub's container, and runs a web server."""
    folder = tmp_path_factory.mktemp("device") / "machine"
    with first_fleet.machine(folder) as root, ExitStack() as running:
        ip = f"nsenter --net={server.layout.nodes[0].namespace_path} ip"
        server.run(f"{ip} link add lan up type veth peer name eth0 netns {root.pid}")
        server.run(f"{ip} address add {HUB}/24 dev lan")
        shell(root, f"ip address add {DEVICE}/24 dev eth0; ip link set eth0 up")
        hub_output = server.run(START)
        root.copy(*dist.glob("tutti-edgectl_*_amd64.deb"), "/root/")
        shell(root, "apt install ./tutti-edgectl_*.deb")
        first_fleet.create_fleet(root, root, hub_output, running)
        yield root


def running_replica(device: Root) -> str:
    """Return the web server's container and its start time, after checking that it answers."""
    assert " from " in shell(device, f"curl -sS http://{DEVICE}:8080/")
    return shell(device, "podman inspect -f '{{.Id}} {{.State.StartedAt}}' $(podman ps -q)")


def assert_fleet_continues(device: Root, replica: str, greeting: str) -> None:
    """Check that the device is connected, has not restarted its replica, and takes a deploy."""
    wait(lambda: "calls work" in call_replica(device), "the device answers through the hub")
    assert running_replica(device) == replica
    shell(device, first_fleet.DEPLOY.replace("Hello", greeting))
    assert f"{greeting} from " in shell(device, first_fleet.REQUEST)


def call_replica(device: Root) -> str:
    return shell(device, "edgectl exec hello -- busybox echo calls work 2>/dev/null || :")


def test_the_container_is_unprivileged_and_has_one_volume(server: Server) -> None:
    status = server.in_hub("cat", "/proc/1/status")
    assert find_one(r"^Uid:\s+(\d+)", status) != "0"
    assert int(find_one(r"^CapBnd:\s+(\w+)", status), 16) == 0
    server.in_hub("touch", "/var/tmp/file", code=1)
    assert [mount["Name"] for mount in server.inspect()["Mounts"]] == ["tutti_hub"]


def test_the_ca_certificate_can_be_copied_out(server: Server) -> None:
    server.run(COPY_CA)
    assert (server.folder / "ca.pem").read_text().startswith("-----BEGIN CERTIFICATE-----")


def test_settings_and_files_reach_the_hub(server: Server, device: Root) -> None:
    assert json.loads(shell(device, "edgectl get images -o json"))["limit"] == 5 * GIB
    assert f"metrics_max_size = {500 * MIB}\n" in server.in_hub("cat", "hub.toml")
    (server.folder / "alerts.toml").write_text("# no receivers\n")
    server.run(WRITE_FILE)
    assert server.in_hub("cat", "alerts.toml") == "# no receivers\n"


@pytest.mark.parametrize("command", ["upgrade new.deb", "install", "uninstall --purge --yes"])
def test_service_commands_point_to_the_guide(server: Server, command: str) -> None:
    assert PAGE in server.in_hub("edge-hub", *command.split(), code=1)


def test_the_fleet_survives_a_new_image(server: Server, device: Root) -> None:
    replica = running_replica(device)
    (old,) = server.folder.glob(PACKAGE)
    packaged_fleet.edit_package(old, "tutti-hub_next_amd64")
    server.run(UPGRADE, code=1)  # it must not guess which of two packages is meant
    old.unlink()
    server.run(UPGRADE)
    assert "next" in server.in_hub("cat", f"/usr/lib/tutti-hub/{build.SITE_PACKAGES}/hub/variant")
    assert_fleet_continues(device, replica, "Upgraded")


def test_the_fleet_survives_a_killed_container(server: Server, device: Root) -> None:
    replica = running_replica(device)
    server.run(f"docker rm --force {CONTAINER}")
    assert running_replica(device) == replica
    server.run("docker compose up --wait")
    assert_fleet_continues(device, replica, "Recreated")


def test_the_router_serves_a_device_that_can_reach_only_its_port(
    server: Server, device: Root
) -> None:
    replica = running_replica(device)
    (server.folder / ".env").write_text(ROUTER_SETTINGS)
    server.run("docker compose up --wait")
    fingerprint = json.loads(server.in_hub("edge-hub", "status", "-o", "json"))["fingerprint"]
    adopt = f"edgectl hub adopt https://{HUB}:8443 --fingerprint {fingerprint}"
    wait(lambda: "adopted" in shell(device, f"{adopt} 2>&1 || :"), "the port is signed")
    assert_fleet_continues(device, replica, "Signed")
    replica = running_replica(device)
    shell(device, f"nft '{CLOSE_BROKER_PORT}'")
    server.run("docker compose restart hub")
    assert_fleet_continues(device, replica, "Routed")
    shell(device, "nft delete table inet closed")


def test_a_backup_replaces_a_lost_volume(server: Server, device: Root) -> None:
    replica = running_replica(device)
    server.run(BACK_UP)
    server.run("docker compose down --volumes")
    server.run("docker compose run --rm hub", code=3)  # it does not become a new hub by itself
    server.run(RESTORE)
    assert_fleet_continues(device, replica, "Restored")


def test_the_hub_stops_cleanly_and_then_fails_its_health_check(server: Server) -> None:
    _, *check = server.inspect()["Config"]["Healthcheck"]["Test"]
    run_check = f"docker compose run --rm --entrypoint env hub {shlex.join(check)}"
    server.run(run_check)
    server.run("docker compose stop")
    assert server.inspect()["State"]["ExitCode"] == 0
    server.run(run_check, code=1)
