"""Containers cannot use all of a device's memory. tests/stock really exhausts it."""

from pathlib import Path

import pytest

from edge.placement.views import SYSTEM_RESERVED_MEMORY
from edge.util.units import MIB
from node.device import facts
from node.telemetry import cgroups
from tests.support import labs
from tests.support.labs import wait

pytestmark = pytest.mark.long
APP = 'name = "app"\n[workload.web]\nimage = "REGISTRY/web:1"\nreplicas = 2\n'


def limits_above(pid):
    """Return the memory limits of a process's cgroup and its ancestors, by their folders."""
    paths = cgroups.controller_paths(Path(f"/proc/{pid}/cgroup").read_text())
    own = Path("/", (paths.get("memory") or paths[""])[0])
    files = (
        each / name for each in own.parents for name in ("memory.max", "memory.limit_in_bytes")
    )
    texts = {each.parent: each.read_text().strip() for each in files if each.exists()}
    return {folder: int(text) for folder, text in texts.items() if text.isdecimal()}


def test_containers_without_a_limit_share_one_below_the_devices_memory(tmp_path):
    memory = facts.free_space(tmp_path).memory_total
    with labs.lab(tmp_path, "--nodes=1") as lab:
        lab.edgectl("deploy", lab.manifest("app", APP), "--yes")
        first, second = lab.run("n1", "podman inspect -f '{{.State.Pid}}' $(podman ps -q)").split()

        def find_shared_limits():
            shared = limits_above(first).items() & limits_above(second).items()
            return [limit for _, limit in shared if limit < memory]

        (limit,) = wait(find_shared_limits, "a limit for all containers", within=10)
        assert memory // 2 < limit

        granted = (memory - SYSTEM_RESERVED_MEMORY) // MIB
        large = f'{APP.replace("app", "large")}resources = {{ memory = "{granted // 2}MiB" }}\n'
        lab.edgectl("deploy", lab.manifest("large", large), "--yes")
        wait(lambda: min(find_shared_limits()) > granted * MIB, "room for the granted memory")
        lab.edgectl("delete", "large", "--yes")
        wait(lambda: find_shared_limits() == [limit], "the full reserve")
