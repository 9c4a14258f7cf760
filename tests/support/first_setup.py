"""Sets up a fleet from scratch as the manuals describe, counting commands and time.

`tutti` follows docs/start/install.md, but saves a machine by running edgectl on the hub.
`swarm` follows Docker's manual, with Debian's package.
Configuring the lab's plain-HTTP registry is not counted for either. With Tutti, that includes the
approval of the devices, because only approved ones get a registry's settings.
"""

import json
import re
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.support.debian import Machine
from tests.support.firmware import wait_for_answer

PORT = 8080
WEB = f"""\
name = "web"

[workload.web]
image = "REGISTRY/web:1"
ports = ["{PORT}:80"]
every = "*"
"""
SHOWN = 1500
"""Number of trailing characters of a command's output to print."""


@dataclass(slots=True)
class CommandCounter:
    """Counts commands, and the seconds that the machines take for them."""

    typed: list[str] = field(default_factory=list)
    seconds: float = 0.0

    def type(self, machine: Machine, line: str) -> str:
        """Run and count one command; return its output."""
        with self._waiting():
            output = machine.type(line)
        self.typed.append(line)
        shown = f"\n{machine.name}# {line[:100]}\n{output[-SHOWN:]}"
        print(shown, file=sys.stderr, flush=True)
        return output

    def see(self, machines: Sequence[Machine]) -> None:
        """Wait until all of them answer."""
        with self._waiting():
            for each in machines:
                wait_for_answer(f"http://{each.address}:{PORT}/")

    @contextmanager
    def _waiting(self) -> Iterator[None]:
        began_at = time.monotonic()
        yield
        self.seconds += time.monotonic() - began_at


def tutti(registry: str, hub: Machine, *devices: Machine) -> CommandCounter:
    """Begin a fleet and deploy to it; the packages are in root's home on the hub."""
    person = CommandCounter()
    hub.type("cat >web.toml", WEB.replace("REGISTRY", registry).encode())
    person.type(hub, "apt-get install -qy ./tutti-hub_*.deb ./tutti-edgectl_*.deb")
    output = person.type(hub, "edge-hub install")
    offered = re.search(r"edgectl fleet init .*", output)
    assert offered, output
    line = offered[0].replace("NAME", "shop").replace("SITE", "store-7")
    output = person.type(hub, f"{line} --uses {len(devices)} --no-passphrase")
    join = re.search(r"^echo .*", output, re.MULTILINE)
    assert join, output
    hub.type(f"edgectl registry login {registry} --plain-http --yes")
    for each in devices:
        person.type(each, join[0])
    hub.type(f"edgectl node approve {' '.join(each.name for each in devices)}")
    person.type(hub, "edgectl deploy --yes --timeout 10m web.toml")
    person.see(devices)
    return person


def swarm(registry: str, manager: Machine, *workers: Machine) -> CommandCounter:
    """Begin a Swarm and create a service on its workers."""
    person = CommandCounter()
    for each in (manager, *workers):
        settings = json.dumps({"insecure-registries": [registry]})
        each.type("mkdir /etc/docker; cat >/etc/docker/daemon.json", settings.encode())
        person.type(each, "apt-get install -qy docker.io")
    output = person.type(manager, "docker swarm init")
    join = re.search(r"docker swarm join --token .*", output)
    assert join, output
    for each in workers:
        person.type(each, join[0])
    where = "--constraint node.role==worker"
    options = f"--name web --replicas {len(workers)} --publish {PORT}:80 {where}"
    person.type(manager, f"docker service create {options} {registry}/web:1")
    person.see(workers)
    return person
