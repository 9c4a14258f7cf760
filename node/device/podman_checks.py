"""Preflight checks of the Podman installation, based on its ``/info`` response."""

from collections.abc import Callable, Mapping
from typing import Any

NFTABLES_SINCE = 5
"""The first major version of Podman whose network backend works without iptables."""
ProgramLookup = Callable[[str], object]
"""Returns a true value if the named program is installed."""


def find_problem(info: Mapping[str, Any], architecture: str, is_installed: ProgramLookup) -> str:
    """Return why Podman cannot run containers here, or "" if it can.

    ``info`` is Podman's ``/info`` response; ``architecture`` is the daemon's OCI name.
    """
    host = info.get("host") or {}
    podman_arch = str(host.get("arch") or "")
    if podman_arch and podman_arch != architecture.partition("/")[0]:
        problem = f"cannot run containers: Podman is built for {podman_arch}"
        return f"{problem}, edge-node for {architecture}; install matching builds"
    version = str((info.get("version") or {}).get("Version") or "")
    major = int(digits) if (digits := version.partition(".")[0]).isdigit() else 0
    is_netavark = host.get("networkBackend") == "netavark"
    if is_netavark and 0 < major < NFTABLES_SINCE and not is_installed("iptables"):
        problem = "cannot set up container networking: iptables was not found"
        return f"{problem}; install the package iptables"
    return ""


def rootless_warning(info: Mapping[str, Any]) -> str:
    """Return a warning if Podman runs rootless, or "" if it does not."""
    security = (info.get("host") or {}).get("security") or {}
    if not security.get("rootless"):
        return ""
    problem = "Podman runs rootless: its containers have remapped users and cannot"
    return f"{problem} read secrets; set `podman` to root's socket"
