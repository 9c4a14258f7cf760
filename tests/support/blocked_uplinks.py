"""Blocks the traffic of a lab's machines with nftables, and reads the hub's view of them."""

from tests.support.labs import Lab

BLOCK_HUB = """
table inet nowhere {{
    chain out {{
        type filter hook output priority 0; policy accept;
        ip daddr {{ {places} }} drop
    }}
}}
"""
TIMEOUT = 180.0
"""Seconds: half a minute to detect the dead connection, plus retries."""


def add_rule(lab, machine, hook, rule):
    table = f"table ip test {{ chain test {{ type filter hook {hook} priority 0; {rule}; }}; }}"
    lab.run(machine, f"echo '{table}' | nft -f -")


def state(lab: Lab, name: str) -> str:
    states = (row["state"] for row in lab.rows("get", "nodes") if row["name"] == name)
    return next(states, "")
