"""Two containers on Docker Swarm's overlay network, on one machine.

The client uses the container's address (Swarm's ``dnsrr`` mode), because a service address and the
routing mesh need IPVS, which not every kernel has.
"""

import json

from tests.bench import swarm
from tests.bench.measure import BenchFailed, run
from tests.bench.swarm import IMAGE, Swarm

NETWORK, SERVICE = "bench", "pair"


def start_pair(cluster: Swarm) -> tuple[tuple[str, ...], str]:
    """Start two containers; return the client's nsenter prefix and the server's address."""
    cluster.docker("network", "create", "--driver", "overlay", NETWORK)
    argv = ("service", "create", "--detach", "--no-resolve-image", "--name", SERVICE)
    options = ("--network", NETWORK, "--endpoint-mode", "dnsrr", "--replicas", "2")
    cluster.docker(*argv, *options, IMAGE)
    cluster.wait_converged(SERVICE, 2)
    client, server = cluster.containers()
    first = swarm.first_inside(cluster.daemons[0].pid)
    inside = ("nsenter", f"--target={first}", "--mount", "--pid")
    net = f"--net=/proc/{client['State']['Pid']}/ns/net"
    networks = server["NetworkSettings"]["Networks"]
    if not networks.get(NETWORK, {}).get("IPAddress"):
        raise BenchFailed(f"no address in the overlay: {json.dumps(networks)}")
    return (*inside, "nsenter", net), networks[NETWORK]["IPAddress"]


def run_in_client(nsenter: tuple[str, ...], command: str) -> str:
    """Run a shell command in the client container's network namespace."""
    return run((*nsenter, "sh", "-c", command))
