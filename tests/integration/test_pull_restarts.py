"""A daemon is killed during a pull: first the one that pulls, then the neighbour that serves."""

import os
import re
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from edge.model import MIB
from node.images.registry_proxy.partial import PARTIAL_LAYERS_DIR
from node.images.retention import INTERIM_NAME_PREFIX
from tests.support import build_projects, labs, manual_node, sites
from tests.support.blocked_uplinks import add_rule
from tests.support.build_projects import project
from tests.support.labs import Lab, wait

podman = build_projects.podman
__all__ = ["podman"]
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
MANIFEST = """
name = "app"
[workload.web]
build = "."
every = "*"
require = { app = "yes" }
ports = ["8080:80"]
"""
STALL = "ip saddr {source} meta length gt 1000 quota over 6 mbytes counter drop"
"""Lets the first layer and the first piece of the second one through."""
PROXY, PACK_SERVER = "node.images.registry_proxy.server", "node.images.sharing.server"
TIMEOUT = 120.0


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("pull-restarts"), "--nodes", "2") as lab:
        wait(lambda: sites.see_each_other(lab, ("n1", "n2")), "the mesh")
        yield lab


def processes(lab: Lab, node: str, module: str) -> set[str]:
    """Return the PIDs that run a module on a device, including those whose parent has died."""
    network, pids = Path(f"/run/netns/{lab.name}-{node}"), set()
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if network.samefile(folder / "ns/net") and module in (folder / "cmdline").read_text():
                pids.add(folder.name)
    return pids


def has_interim_image(lab: Lab, node: str) -> bool:
    return INTERIM_NAME_PREFIX in lab.run(node, "podman images --all")


def saved_pieces(lab: Lab, node: str) -> list[Path]:
    return list(lab.machine(node).glob(f"*/{PARTIAL_LAYERS_DIR}/*/*"))


def wait_for_stall(lab: Lab, node: str) -> None:
    wait(lambda: re.search("packets [1-9]", lab.run(node, "nft list table ip test")), "the stall")
    assert has_interim_image(lab, node)
    assert processes(lab, node, PROXY)


def kill_and_start_daemon(lab: Lab, node: str) -> None:
    """Send SIGKILL to the daemon alone; its subprocesses must exit by themselves."""
    pid = manual_node.daemon(lab, node)
    children = processes(lab, node, PROXY) | processes(lab, node, PACK_SERVER)
    assert children
    os.kill(pid, signal.SIGKILL)
    wait(lambda: not Path(f"/proc/{pid}").exists(), "the daemon to exit")
    lab.lab("start", node)
    wait(
        lambda: not children & (processes(lab, node, PROXY) | processes(lab, node, PACK_SERVER)),
        "its subprocesses to exit",
    )


def finish_pull(lab: Lab, node: str) -> None:
    lab.run(node, "nft delete table ip test")
    wait(lambda: lab.fetch(node) == "app", "the image to run", within=TIMEOUT)
    wait(lambda: not processes(lab, node, PROXY), "the proxy to exit")
    wait(lambda: not has_interim_image(lab, node), "the interim image to be removed")
    assert len(lab.run(node, "podman images --all --quiet").split()) == 1
    assert not saved_pieces(lab, node)


def test_pull_completes_after_either_daemon_is_killed(lab, podman, monkeypatch):
    monkeypatch.setenv("EDGE_BUILDER", podman["EDGE_BUILDER"])
    folder = project(lab, "app", 8080)
    (folder / "www/data").write_bytes(os.urandom(12 * MIB))
    (folder / "tutti.toml").write_text(MANIFEST)
    lab.edgectl("node", "label", "n1", "app=yes")
    add_rule(lab, "n1", "input", STALL.format(source=f"{lab.prefix}.2"))
    lab.edgectl("deploy", str(folder / "tutti.toml"), "--yes", "--timeout", "1s", code=None)
    wait_for_stall(lab, "n1")
    assert saved_pieces(lab, "n1")
    kill_and_start_daemon(lab, "n1")
    finish_pull(lab, "n1")

    add_rule(lab, "n2", "input", STALL.format(source=lab.address("n1")))
    lab.edgectl("node", "label", "n2", "app=yes")
    wait_for_stall(lab, "n2")
    kill_and_start_daemon(lab, "n1")
    finish_pull(lab, "n2")
    assert lab.fetch("n1") == "app"
    assert '"refused"' not in lab.edgectl("events", "-o", "json").stdout
