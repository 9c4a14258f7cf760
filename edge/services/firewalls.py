"""Detects host firewalls that block containers, and suggests the fix.

A device reports its findings as one string: entries separated by commas. An entry is the
name of a known firewall, or ``FAMILY TABLE CHAIN`` for any other. It ends in `INPUT_SUFFIX`
if it is about traffic to the device itself and not about forwarded traffic.
"""

import re

from edge.services import nft_trace, site_dns
from edge.services.nft_trace import Packet, Table

CONTAINER_NETWORK = "240.0.0.0/7"
"""The address range of containers and services."""
INPUT_SUFFIX = " (input)"
SEPARATOR = ", "
MAX_REPORT_CHARS = 256  # the limit of `Facts.firewall`
FIREWALLD = "firewalld"
CHAIN_BY_FIREWALL = {"ufw": "ufw-user-forward", "Docker": "DOCKER-USER"}
"""Firewall → a chain that identifies it. With both installed, the drop policy is ufw's."""
NFT_CHAIN_NAME_PATTERN = re.compile(r"(?:ip|inet) \w[\w.-]* \w[\w.-]*", re.ASCII)

NEW_CONNECTION: Packet = {
    "meta nfproto": "ipv4",
    "meta iifname": "tt2",
    "ip saddr": "240.0.0.2",
    "meta l4proto": "tcp",
    "ct state": "new",
    "ct status": "dnat",
}
SERVICE_CALL: Packet = {**NEW_CONNECTION, "meta oifname": "tt3", "ip daddr": "240.0.0.3"}
OUTBOUND_CALL: Packet = {**NEW_CONNECTION, "ct status": ""}
DNS_QUERY: Packet = {
    **NEW_CONNECTION,
    "meta l4proto": "udp",
    "ip daddr": "127.0.0.1",
    "th dport": 62_011,  # one of dnsmasq's ports
}
LAN_DNS_QUERY: Packet = {
    "meta nfproto": "ipv4",
    "meta iifname": nft_trace.ANY_UPLINK,
    "meta l4proto": "udp",
    "ct state": "new",
    "ct status": "dnat",
}

FORWARD_RULES = (f"ip saddr {CONTAINER_NETWORK}", f"ip daddr {CONTAINER_NETWORK}")
INPUT_RULES = tuple(f'iifname "{e}*" ip saddr {CONTAINER_NETWORK}' for e in ("tt", "wgt"))
SAVE_IPTABLES = "netfilter-persistent save"
DOCKER_SYSCTL_FILE = "/etc/sysctl.d/90-tutti-docker.conf"
"""Unlike other sysctl files that turn forwarding on, it does not make the device a router."""
ALLOW_CONTAINERS_COMMANDS = {
    "Docker": (
        f"iptables -I DOCKER-USER -s {CONTAINER_NETWORK} -j ACCEPT",
        f"iptables -I DOCKER-USER -d {CONTAINER_NETWORK} -j ACCEPT",
        # Docker sets its drop policy only if it has to enable forwarding itself.
        f"echo net.ipv4.ip_forward=1 >{DOCKER_SYSCTL_FILE}",
    ),
    "ufw": (
        f"ufw route allow from {CONTAINER_NETWORK}",
        f"ufw route allow to {CONTAINER_NETWORK}",
        f"ufw allow in on tt+ from {CONTAINER_NETWORK}",
        f"ufw allow in on wgt+ from {CONTAINER_NETWORK}",
    ),
    FIREWALLD: (
        f"firewall-cmd --zone=trusted --add-source={CONTAINER_NETWORK}",
        f"firewall-cmd --zone=trusted --add-source={CONTAINER_NETWORK} --permanent",
    ),
    "ip filter FORWARD": (
        f"iptables -I FORWARD -s {CONTAINER_NETWORK} -j ACCEPT",
        f"iptables -I FORWARD -d {CONTAINER_NETWORK} -j ACCEPT",
        SAVE_IPTABLES,
    ),
    "ip filter INPUT": (
        f"iptables -I INPUT -i tt+ -s {CONTAINER_NETWORK} -j ACCEPT",
        f"iptables -I INPUT -i wgt+ -s {CONTAINER_NETWORK} -j ACCEPT",
        SAVE_IPTABLES,
    ),
}
"""Firewall → the commands that allow container traffic, now and after a reboot."""


def blocking_firewall(ruleset: str) -> str:
    """Return the firewalls that certainly block containers, or "" if there is none.

    ``ruleset`` is the output of ``nft --json list ruleset``.
    """
    forward = []
    inbound = []
    for table in nft_trace.parse_tables(ruleset):
        if chain := _chain_that_blocks_forwarding(table):
            forward.append(_firewall_name(table, chain))
        if chain := nft_trace.dropping_chain(table, "input", DNS_QUERY):
            inbound.append(_firewall_name(table, chain))
    entries = forward + [name + INPUT_SUFFIX for name in inbound if name not in forward]
    while len(entries) > 1 and len(SEPARATOR.join(entries)) > MAX_REPORT_CHARS:
        entries.pop()  # reported once the others are fixed
    return SEPARATOR.join(entries)[:MAX_REPORT_CHARS]


def drops_lan_dns(ruleset: str) -> bool:
    """Return whether a firewall certainly drops the LAN's queries to Tutti's DNS server."""
    tables = nft_trace.parse_tables(ruleset)
    queries = [{**LAN_DNS_QUERY, "th dport": port} for port in site_dns.SERVER_PORTS]
    return any(nft_trace.dropping_chain(e, "input", query) for e in tables for query in queries)


def _chain_that_blocks_forwarding(table: Table) -> str:
    # An administrator who wrote rules for the range may block outbound traffic on purpose.
    is_configured = CONTAINER_NETWORK.partition("/")[0] in str(table.rules)
    packets = (SERVICE_CALL,) if is_configured else (SERVICE_CALL, OUTBOUND_CALL)
    return next(filter(None, (nft_trace.dropping_chain(table, "forward", e) for e in packets)), "")


def _firewall_name(table: Table, chain: str) -> str:
    if table.name == f"inet {FIREWALLD}":
        return FIREWALLD
    known = [name for name, marker in CHAIN_BY_FIREWALL.items() if marker in table.chains]
    if not known or (known[0], chain) == ("Docker", "INPUT"):  # Docker does not filter input
        return f"{table.name} {chain}"
    return known[0]


def blocks_forwarding(report: str) -> bool:
    """Return whether a reported firewall blocks more than traffic to the device itself."""
    return bool(report) and not report.partition(SEPARATOR)[0].endswith(INPUT_SUFFIX)


def describe_blocking_firewall(report: str) -> str:
    """Return the message that a firewall blocks containers."""
    name = report.partition(SEPARATOR)[0].removesuffix(INPUT_SUFFIX)
    subject = f"the nftables chain {name}" if NFT_CHAIN_NAME_PATTERN.fullmatch(name) else name
    if blocks_forwarding(report):
        return f"{subject} cuts containers off from the network"
    return f"{subject} drops containers' DNS queries and their calls to functions"


def allow_containers_command(report: str) -> str:
    """Return the shell command that allows container traffic, now and after a reboot.

    ``report`` comes from the device and is untrusted, so a name is only used if it is safe.
    """
    commands: list[str] = []
    for entry in report.split(SEPARATOR):
        name = entry.removesuffix(INPUT_SUFFIX)
        if name in ALLOW_CONTAINERS_COMMANDS:
            commands += ALLOW_CONTAINERS_COMMANDS[name]
        elif NFT_CHAIN_NAME_PATTERN.fullmatch(name):
            commands.append(_nft_command(name, FORWARD_RULES if name == entry else INPUT_RULES))
        else:
            return "nft list ruleset"
    commands.sort(key=lambda each: each == SAVE_IPTABLES)  # last, as it may not be installed
    return " && ".join(dict.fromkeys(commands))


def _nft_command(chain: str, matches: tuple[str, ...]) -> str:
    """Return a command that inserts accept rules and appends them to /etc/nftables.conf.

    ``add`` keeps the file loadable even if the chain is defined somewhere else.
    """
    lines = [f"add table {chain.rpartition(' ')[0]}", f"add chain {chain}"]
    lines += [f"insert rule {chain} {each} accept" for each in matches]
    return f"printf '\\n%s\\n' '{'; '.join(lines)}' | tee -a /etc/nftables.conf | nft -f -"
