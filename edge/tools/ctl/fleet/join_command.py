"""The one-line join command: download edge-node, verify it, install it and join.

The hub serves the package but cannot substitute another: the command contains its
digest, which this machine knows from its own release. So nothing depends on the hub's
certificate, which a new device could not verify. apt's helper downloads and verifies
the package, because every Debian has it, unlike curl.
"""

import base64
import gzip
import io
import re
import shlex
import tarfile
from collections.abc import Mapping
from urllib.parse import urlsplit

from edge.card import proxyfile
from edge.install.steps import DEFAULT_VENV
from edge.web.proxy_setting import ProxySetting

CHECKSUM_LINE_PATTERN = re.compile(r"([0-9a-f]{64})  (tutti-node_[\w.+~-]+_([a-z0-9]+)\.deb)")
"""A line of SHA256SUMS: digest, file name and Debian architecture."""
APT_HELPER = "/usr/lib/apt/apt-helper"
APT_TLS_OPTIONS = ("https::Verify-Peer=false", "https::Verify-Host=false")
APT_PROXY_FILE = "apt.conf"
HTTPS_PORT = 443
FIND_PIP_INSTALLATION = f"PATH=$PATH:{DEFAULT_VENV}/bin"
NO_PACKAGE = (
    "no package for $m; install edge-node with pip, as docs/guides/installation.md describes,"
    " and run this command again"
)


def parse_checksums(sums: str) -> Mapping[str, tuple[str, str]]:
    """Parse SHA256SUMS into architecture → the node package's file name and digest."""
    return {line[3]: (line[2], line[1]) for line in CHECKSUM_LINE_PATTERN.finditer(sums)}


def render(
    join: str, hub: str, offered: Mapping[str, tuple[str, str]], proxy: ProxySetting | None = None
) -> str:
    """Return the shell command that installs edge-node and joins a device to the fleet.

    The command contains the join file's text, ``join``, so it is a secret. The file goes through a
    pipe to keep it out of the process list, and so does a ``proxy``, because of its password.
    ``offered`` has the edge-node packages that can be downloaded from the URL ``hub``. If none
    suits the device, edge-node must already be installed.
    """
    content = _archive(join, proxy) if proxy else join.encode()
    packed = base64.b64encode(gzip.compress(content, mtime=0)).decode()
    proxy_option = f" --proxy {proxyfile.FILE_NAME}" if proxy else ""
    steps = (
        # However the script exits, the package and the join file are removed.
        'd=$(mktemp -d); gone() { rm -rf "$d"; }; trap gone EXIT',
        'trap "exit 1" HUP INT TERM; cd "$d"',
        *(_unpack_steps(proxy) if proxy else ("base64 -d | gzip -d >join.toml",)),
        *(_install_steps(hub, offered, proxy) if offered else (FIND_PIP_INSTALLATION,)),
        f"edge-node install --yes --join join.toml{proxy_option}",
    )
    return f"echo {packed} | $(command -v sudo) sh -ec {shlex.quote('; '.join(steps))}"


def _is_proxied(hub: str, proxy: ProxySetting) -> bool:
    parts = urlsplit(hub)
    return proxy.is_used_for(parts.hostname or "", parts.port or HTTPS_PORT)


def _archive(join: str, proxy: ProxySetting) -> bytes:
    """Return a tar archive of the join file, and of the proxy for edge-node and for apt."""
    url = proxyfile.render_url(proxy)
    texts = {
        "join.toml": join,
        proxyfile.FILE_NAME: proxyfile.render(proxy),
        APT_PROXY_FILE: f'Acquire::http::Proxy "{url}";\nAcquire::https::Proxy "{url}";\n',
    }
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, text in texts.items():
            member = tarfile.TarInfo(name)
            member.size = len(text.encode())
            member.mode = 0o600
            archive.addfile(member, io.BytesIO(text.encode()))
    return buffer.getvalue()


def _unpack_steps(proxy: ProxySetting) -> tuple[str, ...]:
    """Return the shell commands that unpack the join file and the proxy settings.

    The machine's own apt settings override the unpacked ones.
    """
    exceptions = shlex.quote(",".join(proxy.no_proxy))
    return (
        "base64 -d | tar -xzm",
        f'export APT_CONFIG="$d/{APT_PROXY_FILE}" no_proxy={exceptions}',
    )


def _install_steps(
    hub: str, offered: Mapping[str, tuple[str, str]], proxy: ProxySetting | None
) -> tuple[str, ...]:
    """Return the shell steps that download and install edge-node's package."""
    packages = sorted(offered.items())
    cases = " ".join(f"{arch}) f={name} s={digest};;" for arch, (name, digest) in packages)
    options = " ".join(f"-o Acquire::{each}" for each in APT_TLS_OPTIONS)
    is_proxied = proxy and _is_proxied(hub, proxy)
    options += f" -c {APT_PROXY_FILE}" if is_proxied else " -o Acquire::https::Proxy=DIRECT"
    as_root = "-o APT::Sandbox::User=root"
    # Debian recommends 16 more packages with Podman, for users and for building images.
    install = f"apt-get -qy --no-install-recommends {as_root} install"
    url = f"{shlex.quote(hub)}/v1/packages/$f"
    with_package = (
        f"{APT_HELPER} {as_root} {options} download-file {url} $f SHA256:$s",
        # The proxy may allow only the hub, which is enough if the dependencies are installed.
        "apt-get -q update || true" if proxy else "apt-get -q update",
        f"DEBIAN_FRONTEND=noninteractive {install} ./$f",
    )
    without_package = (
        FIND_PIP_INSTALLATION,
        f'command -v edge-node >/dev/null || {{ echo "{NO_PACKAGE}" >&2; exit 1; }}',
    )
    return (
        "m=$(dpkg --print-architecture 2>/dev/null || uname -m)",
        f"case $m in {cases} *) f=;; esac",
        f'if [ "$f" ]; then {"; ".join(with_package)}; else {"; ".join(without_package)}; fi',
    )
