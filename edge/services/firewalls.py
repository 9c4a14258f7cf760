"""Detects third-party firewalls that block containers, and suggests the fix.

They drop unknown traffic, and container addresses are unknown to them. Tested with
Docker 20.10, ufw 0.36, firewalld 1.3 and a chain in /etc/nftables.conf.
"""

import re

CONTAINER_NETWORK = "240.0.0.0/7"
"""The address range of containers and services.

An nftables table that mentions this range is assumed to allow their traffic.
"""
FIREWALLD = "firewalld"
CHAIN_BY_FIREWALL = {
    "Docker": "DOCKER-USER",
    "ufw": "ufw-user-forward",
    FIREWALLD: "filter_FORWARD_ZONES",
}
"""Firewall name → an nftables chain that identifies that firewall."""
ALLOW_CONTAINERS_COMMANDS = {
    "Docker": (
        "iptables -I DOCKER-USER -s {} -j ACCEPT",
        "iptables -I DOCKER-USER -d {} -j ACCEPT",
    ),
    "ufw": ("ufw route allow from {}", "ufw route allow to {}"),
    FIREWALLD: (
        "firewall-cmd --zone=trusted --add-source={}",
        "firewall-cmd --zone=trusted --add-source={} --permanent",
    ),
}
"""Firewall → the commands that allow container traffic."""
NFT_TABLE_PATTERN = re.compile(r"^table (ip|inet) (\S+) \{\n(.*?)^\}", re.MULTILINE | re.DOTALL)
NFT_CHAIN_PATTERN = re.compile(r"^\tchain (\S+) \{\n(.*?)^\t\}", re.MULTILINE | re.DOTALL)
DROP_POLICY_PATTERN = re.compile(r"type filter hook forward [^;]*; policy drop;")
NFT_CHAIN_NAME_PATTERN = re.compile(r"(?:ip|inet) [\w.]+ [\w.]+", re.ASCII)
"""Matches ``FAMILY TABLE CHAIN``, which is how an unrecognised firewall is named."""
ACCEPT_RULE_PATTERN = re.compile(
    r"^(?!\t\t(?:ct state|iifname \"lo\") ).*\b(?:accept|jump|goto|vmap)\b", re.MULTILINE
)
"""A rule that might accept container traffic."""


def blocking_firewall(ruleset: str) -> str:
    """Return the firewall that blocks containers, or "" if none certainly does.

    ``ruleset`` is the output of ``nft list ruleset``. An unrecognised firewall is named
    by its chain, as in ``inet filter forward``.
    """
    for family, name, rules in NFT_TABLE_PATTERN.findall(ruleset):
        chains = dict(NFT_CHAIN_PATTERN.findall(rules))
        if CONTAINER_NETWORK in rules:
            continue
        known = [each for each, chain in CHAIN_BY_FIREWALL.items() if chain in chains]
        drops = [each for each, body in chains.items() if DROP_POLICY_PATTERN.search(body)]
        if known == [FIREWALLD]:
            if _firewalld_blocks(chains):
                return FIREWALLD
        elif drops and known:
            return known[0]
        elif drops and not ACCEPT_RULE_PATTERN.search(chains[drops[0]]):
            return f"{family} {name} {drops[0]}"
    return ""


def _firewalld_blocks(zones: dict[str, str]) -> bool:
    """Return whether firewalld rejects all forwarding from unknown interfaces."""
    default = zones["filter_FORWARD_ZONES"].split()[-1]
    return "reject" in zones.get(default, "") and not zones.get(f"{default}_allow")


def describe_blocking_firewall(name: str) -> str:
    """Return the message that a firewall blocks containers."""
    subject = f"the nftables chain {name}" if NFT_CHAIN_NAME_PATTERN.fullmatch(name) else name
    return f"{subject} cuts containers off from the network"


def allow_containers_command(name: str) -> str:
    """Return the shell command that allows container traffic on the device.

    ``name`` comes from the device and is untrusted, so it is only used if it is safe.
    """
    rule = f"nft insert rule {name} ip"
    commands = ALLOW_CONTAINERS_COMMANDS.get(name, ("nft list ruleset",))
    if NFT_CHAIN_NAME_PATTERN.fullmatch(name):
        commands = (f"{rule} saddr {{}} accept", f"{rule} daddr {{}} accept")
    return " && ".join(each.format(CONTAINER_NETWORK) for each in commands)
