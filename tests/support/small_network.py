"""A device, a container and a LAN neighbour as bare network namespaces, without Podman."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from edge.install import oci_hook
from node.network.firewall import RULES_FILE
from tests.support.labs import python_environment

DEVICE_ADDRESS, NEIGHBOUR_ADDRESS, CONTAINER_ADDRESS = "192.0.2.1", "192.0.2.2", "240.0.0.2"


@dataclass(frozen=True)
class Namespace:
    """A network and mount namespace, and the processes to end with it."""

    pid: int
    stack: ExitStack

    def _enter(self, *words: str) -> list[str]:
        return ["nsenter", f"--target={self.pid}", "--net", "--mount", f"--wd={Path.cwd()}", *words]

    def run(self, script: str, stdin: str = "") -> str:
        """Run a shell script that must succeed, and return its output."""
        command = self._enter("sh", "-ec", script)
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()

    def start(self, *words: str) -> subprocess.Popen[str]:
        """Start a program that runs until the namespace is removed."""
        return _start(self.stack, self._enter(*words))


def _start(stack: ExitStack, words: list[str]) -> subprocess.Popen[str]:
    process = subprocess.Popen(words, stdout=subprocess.PIPE, text=True, env=python_environment())
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def _namespace(stack: ExitStack) -> Namespace:
    script = "ip link set lo up; echo ready; exec sleep infinity"
    holder = _start(stack, ["unshare", "--net", "--mount", "sh", "-c", script])
    assert holder.stdout
    assert holder.stdout.readline()
    return Namespace(holder.pid, stack)


def run_hook(device: Namespace, container: Namespace, indent: int | None = None) -> None:
    """Connect the container to the device with the real OCI hook."""
    (_, script) = json.loads(oci_hook.render_hook_json())["hook"]["args"]
    annotations = {oci_hook.CONTAINER_IP_ANNOTATION: CONTAINER_ADDRESS}
    state = {"annotations": annotations, "pid": container.pid}
    separators = None if indent else (",", ":")
    device.run(f"sh {script}", json.dumps(state, indent=indent, separators=separators))


@contextmanager
def create() -> Iterator[tuple[Namespace, Namespace, Namespace]]:
    """Yield a device with Tutti's empty nftables table, its container, and a neighbour."""
    with ExitStack() as stack:
        device, container, neighbour = (_namespace(stack) for _ in range(3))
        device.run(f"""nft -f {RULES_FILE}
            ip link add eth0 type veth peer name eth0 netns {neighbour.pid}
            ip address add {DEVICE_ADDRESS}/24 dev eth0; ip link set eth0 up""")
        neighbour.run(f"ip address add {NEIGHBOUR_ADDRESS}/24 dev eth0; ip link set eth0 up")
        run_hook(device, container)
        yield device, container, neighbour
