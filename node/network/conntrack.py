"""Detect a full conntrack table, which makes the kernel drop new connections."""

from pathlib import Path

NETFILTER_DIR = Path("/proc/sys/net/netfilter")
FULL_RATIO = 0.95
"""Usage that counts as full: one second of new connections may fill the rest."""


def table_full_warning(folder: Path = NETFILTER_DIR) -> str:
    """Return a warning if the conntrack table is full, else ""."""
    try:
        count, limit = (
            int((folder / f"nf_conntrack_{name}").read_text()) for name in ("count", "max")
        )
    except (OSError, ValueError):  # a kernel without connection tracking
        return ""
    if not limit or count < limit * FULL_RATIO:
        return ""
    problem = f"the kernel's conntrack table is full ({count} of {limit})"
    return f"{problem}: connections are dropped; raise net.netfilter.nf_conntrack_max"
