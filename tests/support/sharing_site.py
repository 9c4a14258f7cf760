"""A lab of three devices whose registry logs each download of a layer."""

import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support import labs, manual_node, registry_front, sites
from tests.support.labs import Lab, wait

NODES = ("n1", "n2", "n3")
LOGIN = ("--username", "shop", "--password-stdin")
TIMEOUT = 180.0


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
