"""docs/start/install.md on Debian 13, from a signed apt repository that the host serves.

To save time, one new guest is the server, the device and, under another account, the laptop.
"""

import json
import shlex
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from tests.stock.device import STILL_STARTING, Device, boot
from tests.support import first_fleet, releases
from tests.support.labs import lab

OPERATOR = "anna"
WAIT_FOR_HUB = "{ systemctl -q is-active edge-hub && edge-hub install; }"
"""The installer waits for a minute, and an emulated hub may need longer to listen."""


@pytest.fixture(params=["trixie"])
def new_guest(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Device]:
    """The lab provides only the switch and the registry."""
    with lab(tmp_path, "--nodes", "1") as network:
        network.run("n1", first_fleet.MIRROR_DOCKER_HUB.format(registry=network.registry))
        network.lab("kill", "n1")
        with boot(network, request.param, 1) as guest:
            guest.run(f"{first_fleet.PREPARE_APT}useradd --create-home {OPERATOR}")
            yield guest


@pytest.fixture
def repository_url(new_guest: Device, tmp_path: Path) -> Iterator[str]:
    handler = partial(SimpleHTTPRequestHandler, directory=releases.build_release(tmp_path / "dist"))
    host = new_guest.lab.layout.host_address
    with ThreadingHTTPServer((host, 0), handler) as server:
        Thread(target=server.serve_forever).start()
        yield f"http://{host}:{server.server_port}"
        server.shutdown()


def test_a_fleet_is_installed_from_the_repository(new_guest: Device, repository_url: str) -> None:
    def run(user: str, script: str) -> str:
        for example_address in (first_fleet.HUB, first_fleet.DEVICE):
            script = script.replace(example_address, new_guest.address)
        output = new_guest.run(f"runuser {user} -c {shlex.quote(first_fleet.in_home(script))}")
        print(output)
        return output

    def states() -> list[str]:
        rows = json.loads(run(OPERATOR, f"{first_fleet.LIST_NODES} -o json"))
        return [row["state"] for row in rows]

    run("root", first_fleet.ADD_REPOSITORY.replace("URL", repository_url))
    install_hub = first_fleet.from_repository(first_fleet.INSTALL_HUB)
    hub_output = run("root", f"{install_hub} || {WAIT_FOR_HUB}")
    run("root", first_fleet.from_repository(first_fleet.INSTALL_EDGECTL).replace("sudo ", ""))
    run(OPERATOR, first_fleet.WRITE_PASSPHRASE)
    run(OPERATOR, first_fleet.init_command(hub_output))
    run(OPERATOR, first_fleet.RECOVERY)
    join = first_fleet.join_command(run(OPERATOR, first_fleet.CREATE_TOKEN))
    run("root", f"{join} || [ $? = {STILL_STARTING} ]")
    new_guest.wait(lambda: states() == ["ready"], "the device is ready")
    registry = new_guest.lab.registry
    run(OPERATOR, first_fleet.USE_MIRROR.format(registry=registry, device=new_guest.name))
    run(OPERATOR, f"{first_fleet.DEPLOY} --timeout 10m")
    assert f"Hello from {new_guest.name}" in run(OPERATOR, first_fleet.REQUEST)
