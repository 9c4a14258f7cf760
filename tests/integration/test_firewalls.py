"""Detection of a host firewall that blocks container traffic, with the real nft."""

import subprocess
import sys

from tests.support.labs import python_environment

WALL = """table inet filter {
    chain forward {
        type filter hook forward priority 0; policy drop;
        ct state established,related accept
    }
}"""
LOOK = """
import subprocess
from edge.services import firewalls
from node.device import nft

print(firewalls.blocking_firewall(nft.list_ruleset()) or "none")
subprocess.run(["nft", "-f", "-"], input=WALL, text=True, check=True)
print(name := firewalls.blocking_firewall(nft.list_ruleset()))
subprocess.run(firewalls.allow_containers_command(name), shell=True, check=True)
print(firewalls.blocking_firewall(nft.list_ruleset()) or "none")
"""


def test_suggested_command_unblocks_forwarding():
    done = subprocess.run(
        ["unshare", "--net", sys.executable, "-c", f"WALL = '''{WALL}'''\n{LOOK}"],
        env=python_environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    lines = done.stdout.splitlines()
    assert lines == ["none", "inet filter forward", "none"], done.stderr
