"""Runs host programs in a container's network namespace, with its DNS settings.

Test images contain little more than a web server.
"""

import shlex

from tests.support.labs import Lab

FILES = ("hosts", "resolv.conf")
QUICK = "export RES_OPTIONS='timeout:1 attempts:1'"  # there is no other DNS server


def run(lab: Lab, node: str, replica: str, command: str) -> str:
    """Run a command in the network of a replica such as ``shop/web.1``; return its output."""
    place = replica.replace("@", "_").replace("~", "__")
    name = f"tutti-{place.replace('/', '_')}_r1"
    shape = "{{.State.Pid}}"
    pid = lab.run(node, f"podman inspect -f '{shape}' {name}")
    own = lab.machine(node) / "state" / "network" / name
    binds = "; ".join(f"mount --bind {own}/{each} /etc/{each}" for each in FILES)
    words = f"nsenter --net=/proc/{pid}/ns/net unshare --mount sh -c"
    return lab.run(node, f"{words} {shlex.quote(f'{binds}; {QUICK}; {command}')}")
