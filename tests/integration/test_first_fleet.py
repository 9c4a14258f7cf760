"""The commands of docs/start/first-fleet.md, with the real Debian packages.

One throwaway root file system has the addresses of both machines. It has no systemd and no
internet access, so the test starts the daemons and mirrors Docker Hub. test_bare_debian.py installs
the same packages on separate virtual machines.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.test_pip import REGISTRY, STORAGE, find_one, http_status, serve
from tests.support import manual
from tests.support.bare_root import Root, bare_root
from tests.support.labs import ROOT, wait
from tests.test_pages import BLOCK

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

PAGE = (manual.DOCS / "start/first-fleet.md").read_text()
HUB, DEVICE = "192.0.2.10", "192.0.2.20"
PREPARE_MACHINE = f"""\
rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*
echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/99-test
ip address add {HUB} dev lo
ip address add {DEVICE} dev lo
"""
MIRROR_DOCKER_HUB = f"""\
mkdir -p /root/image/bin /root/image/tmp
cp /usr/bin/busybox /root/image/bin
ln -s busybox /root/image/bin/sh
tar -C /root/image -c . | podman import -q -c 'ENV PATH=/bin' - {REGISTRY}/library/busybox:1.37
podman push -q --tls-verify=false {REGISTRY}/library/busybox:1.37
podman rmi {REGISTRY}/library/busybox:1.37
edgectl registry login {REGISTRY} --plain-http --yes
edgectl registry mirror docker.io {REGISTRY}
"""


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Root]:
    """Return a machine with the packages in root's home."""
    packages, overlay = tmp_path / "dist", tmp_path / "overlay"
    overlay.mkdir()
    build = (sys.executable, "-m", "edge.image.package.build", packages)
    subprocess.run(build, cwd=ROOT, check=True)

    def prepare(made: Root) -> None:
        shell(made, PREPARE_MACHINE)
        for name in ("hub", "edgectl"):
            made.copy(next(packages.glob(f"tutti-{name}_*_amd64.deb")), "/root/")

    with bare_root(overlay, prepare) as made:
        yield made


def shell(root: Root, script: str) -> str:
    """Run commands in root's home, and return their output."""
    output = root.run("sh", "-ec", f"cd /root\n{script}")
    print(output)
    return output


def test_first_fleet_commands_work(root: Root) -> None:
    blocks = (text for language, text in BLOCK.findall(PAGE) if language == "sh")
    install, init, list_nodes, deploy, request = blocks

    def states() -> list[str]:
        return [row["state"] for row in json.loads(shell(root, f"{list_nodes.strip()} -o json"))]

    with ExitStack() as running:
        fingerprint = find_one(r"edgectl fleet init .*--fingerprint (\S+)", shell(root, install))
        serve(root, running, "edge-hub", "run")
        wait(lambda: http_status(root, f"https://{HUB}:8443/v1/hub") == "200", "the hub")
        init = init.strip().replace("FINGERPRINT", fingerprint)
        shell(root, find_one(r"^echo .*", shell(root, f"{init} --no-passphrase")))

        root.run("mkdir", "-p", "/run/podman")
        socket = "unix:///run/podman/podman.sock"
        serve(root, running, "podman", "system", "service", "--time=0", socket)
        serve(root, running, "edge-node", "run", "--join", "/etc/tutti/join.toml")
        wait(lambda: states() == ["ready"], "the device")

        root.write("/root/registry.yml", STORAGE)
        serve(root, running, "docker-registry", "serve", "/root/registry.yml")
        wait(lambda: http_status(root, f"http://{REGISTRY}/v2/") == "200", "the registry")
        shell(root, MIRROR_DOCKER_HUB)
        shell(root, deploy)
        try:
            assert "Hello from " in shell(root, request)
        finally:
            shell(root, "edgectl delete hello --yes")
