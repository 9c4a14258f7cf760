"""The commands of docs/start/first-fleet.md, with the real Debian packages.

One throwaway root file system is the laptop, and another is both the server and the device. They
have no systemd and no internet access, so the test starts the daemons and mirrors Docker Hub.
test_bare_debian.py installs the same packages on separate virtual machines.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

import pytest

from tests.integration.test_pip import STORAGE, find_one, http_status, serve
from tests.support import manual
from tests.support.bare_root import Root, bare_root
from tests.support.labs import ROOT, wait
from tests.test_pages import BLOCK

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

PAGE = (manual.DOCS / "start/first-fleet.md").read_text()
HUB, DEVICE = "192.0.2.10", "192.0.2.20"
LAPTOP = "192.0.2.30"
REGISTRY = f"{HUB}:5000"
PASSPHRASE_FILE = "/root/passphrase"
PREPARE_MACHINE = """\
rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*
echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/99-test
"""
MIRROR_DOCKER_HUB = f"""\
mkdir -p /root/image/bin /root/image/tmp
cp /usr/bin/busybox /root/image/bin
ln -s busybox /root/image/bin/sh
tar -C /root/image -c . | podman import -q -c 'ENV PATH=/bin' - {REGISTRY}/library/busybox:1.37
podman push -q --tls-verify=false {REGISTRY}/library/busybox:1.37
podman rmi {REGISTRY}/library/busybox:1.37
"""
USE_MIRROR = f"""\
edgectl registry login {REGISTRY} --plain-http --yes
edgectl registry mirror docker.io {REGISTRY}
"""


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[tuple[Root, Root]]:
    """Return the server and the laptop, each with its package in root's home."""
    packages = tmp_path / "dist"
    build = (sys.executable, "-m", "edge.image.package.build", packages)
    subprocess.run(build, cwd=ROOT, check=True)

    def machine(package: str) -> AbstractContextManager[Root]:
        def prepare(made: Root) -> None:
            shell(made, PREPARE_MACHINE)
            made.copy(next(packages.glob(f"tutti-{package}_*_amd64.deb")), "/root/")

        (tmp_path / package).mkdir()
        return bare_root(tmp_path / package, prepare)

    with machine("hub") as server, machine("edgectl") as laptop:
        shell(server, f"ip link add eth0 type veth peer name eth0 netns {laptop.pid}")
        for root, address in ((server, HUB), (server, DEVICE), (laptop, LAPTOP)):
            shell(root, f"ip address add {address}/24 dev eth0; ip link set eth0 up")
        laptop.write(PASSPHRASE_FILE, "correct horse battery staple")
        laptop.run("chmod", "600", PASSPHRASE_FILE)
        yield server, laptop


def shell(root: Root, script: str) -> str:
    """Run commands in root's home, and return their output."""
    output = root.run("sh", "-ec", f"cd /root\n{script}")
    print(output)
    return output


def test_first_fleet_commands_work(machines: tuple[Root, Root]) -> None:
    server, laptop = machines
    device = server
    blocks = (text for language, text in BLOCK.findall(PAGE) if language == "sh")
    install_hub, install_edgectl, init, recovery, list_nodes, deploy, request = blocks

    def on_laptop(script: str) -> str:
        return shell(laptop, f"export EDGE_PASSPHRASE_FILE={PASSPHRASE_FILE}\n{script}")

    def states() -> list[str]:
        return [row["state"] for row in json.loads(on_laptop(f"{list_nodes.strip()} -o json"))]

    with ExitStack() as running:
        fingerprint = find_one(r"^fingerprint +(\S+)", shell(server, install_hub))
        serve(server, running, "edge-hub", "run")
        on_laptop(install_edgectl.replace("sudo ", ""))
        wait(lambda: http_status(laptop, f"https://{HUB}:8443/v1/hub") == "200", "the hub")
        join = find_one(r"^echo .*", on_laptop(init.replace("FINGERPRINT", fingerprint)))
        on_laptop(recovery)
        shell(device, join)

        device.run("mkdir", "-p", "/run/podman")
        socket = "unix:///run/podman/podman.sock"
        serve(device, running, "podman", "system", "service", "--time=0", socket)
        serve(device, running, "edge-node", "run", "--join", "/etc/tutti/join.toml")
        wait(lambda: states() == ["ready"], "the device")

        server.write("/root/registry.yml", STORAGE.replace("127.0.0.1", HUB))
        serve(server, running, "docker-registry", "serve", "/root/registry.yml")
        wait(lambda: http_status(laptop, f"http://{REGISTRY}/v2/") == "200", "the registry")
        shell(server, MIRROR_DOCKER_HUB)
        on_laptop(USE_MIRROR)
        on_laptop(deploy)
        try:
            assert "Hello from " in on_laptop(request)
        finally:
            on_laptop("edgectl delete hello --yes")

    key_files = {"root.key", "operator.key", "shop.recovery"}
    assert key_files <= {Path(each).name for each in laptop.changed()}
    assert not key_files & {Path(each).name for each in server.changed()}
