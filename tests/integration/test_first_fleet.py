"""The commands of docs/start/install.md, with the real packages and the real apt repository.

One throwaway root file system is the laptop, and another is both the server and the device.
tests/stock/test_first_fleet.py runs the same commands under systemd.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support import first_fleet, releases
from tests.support.bare_root import Root
from tests.support.first_fleet import DEVICE, HUB, machine, shell
from tests.support.install_guide import http_status, serve
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

LAPTOP = "192.0.2.30"
REPOSITORY = f"http://{LAPTOP}"


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return releases.build_release(tmp_path_factory.mktemp("release") / "dist")


@pytest.fixture
def machines(tmp_path: Path, dist: Path) -> Iterator[tuple[Root, Root]]:
    """Return the server, and the laptop with a release in /root/dist."""
    with machine(tmp_path / "server") as server, machine(tmp_path / "laptop") as laptop:
        shell(server, f"ip link add eth0 type veth peer name eth0 netns {laptop.pid}")
        for root, address in ((server, HUB), (server, DEVICE), (laptop, LAPTOP)):
            shell(root, f"ip address add {address}/24 dev eth0; ip link set eth0 up")
        laptop.copy(dist, "/root/")
        yield server, laptop


def add_repository(server: Root, laptop: Root, running: ExitStack) -> None:
    serve(laptop, running, "busybox", "httpd", "-f", "-h", "/root/dist")
    wait(lambda: http_status(server, f"{REPOSITORY}/InRelease") == "200", "the repository")
    for root in (server, laptop):
        shell(root, first_fleet.ADD_REPOSITORY.replace("URL", REPOSITORY))


@pytest.mark.parametrize("source", ["files", "repository"])
def test_first_fleet_commands_work(machines: tuple[Root, Root], dist: Path, source: str) -> None:
    server, laptop = machines
    install_hub = first_fleet.INSTALL_HUB
    install_edgectl = first_fleet.INSTALL_EDGECTL.replace("sudo ", "")
    with ExitStack() as running:
        if source == "files":
            server.copy(*dist.glob("tutti-hub_*_amd64.deb"), "/root/")
            laptop.copy(*dist.glob("tutti-edgectl_*_amd64.deb"), "/root/")
        else:
            add_repository(server, laptop, running)
            install_hub = first_fleet.from_repository(install_hub)
            install_edgectl = first_fleet.from_repository(install_edgectl)
        hub_output = shell(server, install_hub)
        serve(server, running, "edge-hub", "run")
        shell(laptop, install_edgectl)
        first_fleet.create_fleet(laptop, server, hub_output, running)
        assert "Hello from " in shell(laptop, first_fleet.REQUEST)

    key_files = {"root.key", "operator.key", "acme.recovery"}
    assert key_files <= {Path(each).name for each in laptop.changed()}
    assert not key_files & {Path(each).name for each in server.changed()}
