"""Lists a device's own faults, such as broken DNS, so that an upgrade can detect new ones."""

from collections.abc import Iterable

from edge.model import DeviceProblem, Facts
from edge.services import firewalls
from node.upgrade.messages import NETWORK_KINDS

LOCAL_KINDS = frozenset({"nftables", "dns", "wireguard", "replication-process", "secrets-swap"})
FALLBACK_KINDS = frozenset({"nftables", "firewall"})
"""Faults that put new containers on Podman's network."""
REPLICATION_TEST = "replication-test"


def current_faults(problems: Iterable[DeviceProblem], facts: Facts) -> dict[str, str]:
    """Return what the running daemon cannot do: kind → summary."""
    faults = {e.kind: e.summary for e in problems if e.kind in LOCAL_KINDS | NETWORK_KINDS}
    if facts.firewall:
        faults["firewall"] = firewalls.describe_blocking_firewall(facts.firewall)
    for controller in facts.unlimited:
        faults[f"cgroup-{controller}"] = f"the kernel has no {controller} cgroup controller"
    return faults
