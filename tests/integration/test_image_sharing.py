"""A site of three devices downloads an image once, and shares it without an uplink."""

import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.test_upgrade import Mixed, release  # noqa: F401 - fixture
from tests.support import labs, manual_node, registry_front, sites
from tests.support.labs import Lab, wait
from tests.support.release_commits import RELEASE_0_2

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")
MANIFEST = """
name = "web"
[workload.web]
image = "{registry}/{fault}/web:1"
every = "*"
ports = ["8080:80"]
"""
LOGIN = ("--username", "shop", "--password-stdin")
TIMEOUT = 180.0
BLOCK_REGISTRY = """
table inet uplink {{
    chain out {{
        type filter hook output priority 0; policy accept;
        ip daddr {address} drop
    }}
}}
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("sharing"), "--nodes", "3") as lab, logging_front(lab):
        yield lab


@contextmanager
def logging_front(lab: Lab) -> Iterator[None]:
    """Run a front of the registry that logs each request, and wait for the site's mesh."""
    log, host = lab.folder / "front.log", f"{lab.prefix}.1"
    log.touch()
    front = subprocess.Popen([sys.executable, registry_front.__file__, str(log), host])
    try:
        wait(lambda: is_listening(host), "the front to listen")
        registry = f"{host}:{registry_front.PORT}"
        lab.edgectl("registry", "login", registry, "--plain-http", *LOGIN, given="till")
        wait(lambda: sites.see_each_other(lab, NODES), "the mesh")
        yield
    finally:
        front.terminate()
        front.wait()


def is_listening(host: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, registry_front.PORT)) == 0


def deploy(lab: Lab, fault: str, *words: str, code: int | None = 0) -> None:
    """Deploy to devices that have no images."""
    if lab.rows("get", "deployments"):
        lab.edgectl("delete", "web", "--yes")
    for node in NODES:
        wait(lambda node=node: not lab.run(node, "podman ps -aq"), "the containers to go")
        lab.run(node, "podman rmi --all --force")
    (lab.folder / "front.log").write_text("")
    text = MANIFEST.format(registry=f"{lab.prefix}.1:{registry_front.PORT}", fault=fault)
    lab.edgectl("deploy", lab.manifest("web", text), "--yes", *words, code=code)


def pull_again(lab: Lab, node: str) -> None:
    """Remove a device's image, and wait until the device runs it again."""
    manual_node.end_daemon(lab, node)
    lab.run(node, "podman rm --all --force --time 0 && podman rmi --all --force")
    assert not lab.fetch(node)
    lab.lab("start", node)
    wait(lambda: lab.fetch(node), "the image to run again", within=TIMEOUT)


def layer_downloads(lab: Lab, node: str) -> Counter[str]:
    """Count the requests for each layer of the image that ``node`` runs."""
    config = lab.run(node, "podman ps --format '{{.ImageID}}'")
    requests = (line.split() for line in (lab.folder / "front.log").read_text().splitlines())
    return Counter(path for _, path, _ in requests if "/blobs/" in path and config not in path)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("release", [RELEASE_0_2], indirect=True)
def test_old_device_pulls_alone_while_the_others_share(release: Path, tmp_path: Path) -> None:  # noqa: F811
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path)
        fleet = Mixed(lab=lab, old=release)
        try:
            fleet.before("lab", "up", "--name", lab.name, "--subnet", f"{lab.prefix}.0/24")
            for machine in ("hub", "n1", "n2"):
                fleet.upgrade(machine)
            old_daemon = manual_node.daemon(lab, "n3")
            wait(lambda: lab.rows_or_none("get", "nodes"), "the hub")
            with logging_front(lab):
                deploy(lab, "plain")
            assert set(layer_downloads(lab, "n1").values()) == {2}
            assert manual_node.daemon(lab, "n3") == old_daemon
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)


def test_three_devices_download_each_layer_once(lab: Lab) -> None:
    deploy(lab, "plain")
    assert all(lab.fetch(each).startswith("web 1") for each in NODES)
    assert set(layer_downloads(lab, "n1").values()) == {1}
    daemons = (manual_node.daemon(lab, each) for each in NODES)
    assert not any("/backports/zstd/" in Path(f"/proc/{e}/maps").read_text() for e in daemons)


def test_neighbour_supplies_the_image_while_the_uplink_is_cut(lab: Lab) -> None:
    deploy(lab, "plain")
    lab.cut_hub_and_broker()
    lab.run("n3", f"nft -f - <<'X'\n{BLOCK_REGISTRY.format(address=f'{lab.prefix}.1')}\nX")
    try:
        pull_again(lab, "n3")
    finally:
        lab.run("n3", "nft delete table inet uplink")
        lab.lab("heal")
    wait(lambda: {e["state"] for e in lab.rows("get", "nodes")} == {"ready"}, "the hub")


def test_layer_that_is_damaged_on_the_neighbours_comes_from_the_registry(lab: Lab) -> None:
    deploy(lab, "plain")
    for node in ("n1", "n2"):
        store = Path(lab.run(node, "podman info --format '{{.Store.GraphRoot}}'"))
        (passwd,) = store.glob("overlay/*/diff/etc/passwd")
        passwd.write_bytes(passwd.read_bytes().replace(b":web:", b":bew:"))
    pull_again(lab, "n3")
    assert max(layer_downloads(lab, "n3").values()) == 2


def test_next_device_downloads_when_the_fetcher_loses_power(lab: Lab) -> None:
    deploy(lab, "drips", "--timeout", "1s", code=None)

    def find_fetcher() -> str:
        shown = lab.edgectl("ps").stdout
        return next((each for each in NODES if shown.count(f"waiting for {each}") == 2), "")

    fetcher = wait(find_fetcher, "two devices to wait for the third")
    lab.lab("kill", fetcher)
    others = [each for each in NODES if each != fetcher]
    wait(lambda: all(map(lab.fetch, others)), "the others to run the image", within=TIMEOUT)
    assert max(layer_downloads(lab, others[0]).values()) <= 2
