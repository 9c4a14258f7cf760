"""Baseline for a deploy: plain ``podman create`` and ``podman start``, in parallel.

It runs on the fleet's machines with the same container options as Tutti, so the difference is the
cost of signing, scheduling, publishing and verifying.
"""

import subprocess
import time

from edge.tools.lab import podman
from edge.tools.lab.layout import LabMachine
from tests.bench import measure
from tests.bench.fleet import Fleet, inspect

LABEL = "bench=floor"
# The settings of node.containers.container_spec, as Podman CLI options.
UNPUBLISHED_OPTIONS = (
    *("--env", "GREETING=hello", "--init"),
    *("--memory", "32m", "--memory-swap", "32m", "--cpus", "0.25"),
    *("--pids-limit", "128", "--cap-drop", "all"),
    *("--security-opt", "no-new-privileges", "--no-healthcheck"),
    *("--sysctl", "net.ipv4.ip_unprivileged_port_start=0", "--systemd", "false"),
    *("--restart", "on-failure:5", "--log-driver", "k8s-file"),
    *("--log-opt", "max-size=1mb", "--label", LABEL),
)
OPTIONS = ("--publish", "8080:80", *UNPUBLISHED_OPTIONS)
CREATE_AND_START = '"$@" && exec {podman} start {name}'


def begin(fleet: Fleet, name: str) -> list[subprocess.Popen[bytes]]:
    """Start a container on every machine at once; return the running commands."""
    return [_begin(node, fleet.image, name) for node in fleet.layout.nodes]


def end(commands: list[subprocess.Popen[bytes]]) -> float:
    """Wait for the commands; return the wall-clock time when the last returned."""
    for command in commands:
        if command.wait():
            raise measure.BenchFailed("podman create or start failed, see above")
    return time.time()


def containers(fleet: Fleet) -> list[dict]:
    """Return `podman inspect` data for all baseline containers."""
    return [x for node in fleet.layout.nodes for x in inspect(node, f"label={LABEL}")]


def remove(fleet: Fleet, name: str) -> None:
    for node in fleet.layout.nodes:
        argv = ("rm", "--force", "--time", "1", name)
        measure.run((*podman.podman_command(node), *argv))


def _begin(node: LabMachine, image: str, name: str) -> subprocess.Popen[bytes]:
    command = podman.podman_command(node)
    script = CREATE_AND_START.format(podman=" ".join(command), name=name)
    create = (*command, "create", "--name", name, *OPTIONS, image)
    return subprocess.Popen(("sh", "-c", script, "sh", *create), stdout=subprocess.DEVNULL)
