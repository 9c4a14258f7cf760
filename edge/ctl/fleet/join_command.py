"""One line for a device's shell: fetch edge-node's package, check it, install, join.

The hub hands the package out, and cannot hand out another one: the line has its digest,
which this machine knows from its own release. So nothing depends on the certificate of
the hub, which a new device could not check. apt's own helper fetches and checks: it is
on every Debian, and curl is not.
"""

import base64
import gzip
import re
import shlex
from collections.abc import Mapping

from edge.install.steps import HOME

ENTRY = re.compile(r"([0-9a-f]{64})  (tutti-node_[\w.+~-]+_([a-z0-9]+)\.deb)")
"""A line of SHA256SUMS: digest, file, and Debian's name of the machine it is for."""
HELPER = "/usr/lib/apt/apt-helper"
UNCHECKED = (
    "https::Verify-Peer=false",
    "https::Verify-Host=false",
    "https::Proxy=DIRECT",
)


def packages(sums: str) -> Mapping[str, tuple[str, str]]:
    """Return name and digest of the node's package for each machine, by SHA256SUMS."""
    return {found[3]: (found[2], found[1]) for found in ENTRY.finditer(sums)}


def render(join: str, hub: str, offered: Mapping[str, tuple[str, str]]) -> str:
    """Return the line; whoever reads it can add devices, as with the join file.

    The join file goes through a pipe: no other user of the device sees it in a list of
    processes. Where no package is ``offered``, edge-node has to be there already.
    """
    packed = base64.b64encode(gzip.compress(join.encode(), mtime=0)).decode()
    steps = (
        # Whatever ends it, neither package nor join file stays on the device.
        'd=$(mktemp -d); gone() { rm -rf "$d"; }; trap gone EXIT',
        'trap "exit 1" HUP INT TERM; cd "$d"',
        "base64 -d | gzip -d >join.toml",
        *(_fetching(hub, offered) if offered else (f"PATH=$PATH:{HOME}/bin",)),
        "edge-node install --yes --join join.toml",
    )
    return f"echo {packed} | $(command -v sudo) sh -ec {shlex.quote('; '.join(steps))}"


def _fetching(hub: str, offered: Mapping[str, tuple[str, str]]) -> tuple[str, ...]:
    """Return the steps that bring edge-node's package."""
    cases = " ".join(
        f"{machine}) f={name} s={digest};;"
        for machine, (name, digest) in sorted(offered.items())
    )
    options = " ".join(f"-o Acquire::{each}" for each in UNCHECKED)
    as_root = "-o APT::Sandbox::User=root"
    # Debian recommends 16 more packages with Podman, for users and for building images.
    install = f"apt-get -qy --no-install-recommends {as_root} install"
    url = f"{shlex.quote(hub)}/v1/packages/$f"
    return (
        "m=$(dpkg --print-architecture)",
        f'case $m in {cases} *) echo "no package for $m" >&2; exit 1;; esac',
        f"{HELPER} {as_root} {options} download-file {url} $f SHA256:$s",
        "apt-get -q update",
        f"DEBIAN_FRONTEND=noninteractive {install} ./$f",
    )
