"""The one-line join command: download edge-node, verify it, install it and join.

The hub serves the package but cannot substitute another: the command contains its
digest, which this machine knows from its own release. So nothing depends on the hub's
certificate, which a new device could not verify. apt's helper downloads and verifies
the package, because every Debian has it, unlike curl.
"""

import base64
import gzip
import re
import shlex
from collections.abc import Mapping

from edge.install.steps import DEFAULT_VENV

CHECKSUM_LINE_PATTERN = re.compile(r"([0-9a-f]{64})  (tutti-node_[\w.+~-]+_([a-z0-9]+)\.deb)")
"""A line of SHA256SUMS: digest, file name and Debian architecture."""
APT_HELPER = "/usr/lib/apt/apt-helper"
APT_TLS_OPTIONS = ("https::Verify-Peer=false", "https::Verify-Host=false", "https::Proxy=DIRECT")


def parse_checksums(sums: str) -> Mapping[str, tuple[str, str]]:
    """Parse SHA256SUMS into architecture → the node package's file name and digest."""
    return {line[3]: (line[2], line[1]) for line in CHECKSUM_LINE_PATTERN.finditer(sums)}


def render(join: str, hub: str, offered: Mapping[str, tuple[str, str]]) -> str:
    """Return the shell command that installs edge-node and joins a device to the fleet.

    The command contains the join file, so it is a secret. The file goes through a pipe to keep it
    out of the process list. If no package is ``offered``, edge-node must already be installed.
    """
    packed = base64.b64encode(gzip.compress(join.encode(), mtime=0)).decode()
    steps = (
        # However the script exits, the package and the join file are removed.
        'd=$(mktemp -d); gone() { rm -rf "$d"; }; trap gone EXIT',
        'trap "exit 1" HUP INT TERM; cd "$d"',
        "base64 -d | gzip -d >join.toml",
        *(_install_steps(hub, offered) if offered else (f"PATH=$PATH:{DEFAULT_VENV}/bin",)),
        "edge-node install --yes --join join.toml",
    )
    return f"echo {packed} | $(command -v sudo) sh -ec {shlex.quote('; '.join(steps))}"


def _install_steps(hub: str, offered: Mapping[str, tuple[str, str]]) -> tuple[str, ...]:
    """Return the shell steps that download and install edge-node's package."""
    packages = sorted(offered.items())
    cases = " ".join(f"{arch}) f={name} s={digest};;" for arch, (name, digest) in packages)
    options = " ".join(f"-o Acquire::{each}" for each in APT_TLS_OPTIONS)
    as_root = "-o APT::Sandbox::User=root"
    # Debian recommends 16 more packages with Podman, for users and for building images.
    install = f"apt-get -qy --no-install-recommends {as_root} install"
    url = f"{shlex.quote(hub)}/v1/packages/$f"
    return (
        "m=$(dpkg --print-architecture)",
        f'case $m in {cases} *) echo "no package for $m" >&2; exit 1;; esac',
        f"{APT_HELPER} {as_root} {options} download-file {url} $f SHA256:$s",
        "apt-get -q update",
        f"DEBIAN_FRONTEND=noninteractive {install} ./$f",
    )
