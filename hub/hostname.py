"""Finds this machine's DNS name, which stays the same when its IP address changes.

Only answers from a DNS server count. Names from ``/etc/hosts``, and those that systemd-resolved
makes up for the local machine, cannot be resolved by devices.
"""

import os
import subprocess
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

LOOKUP_TIMEOUT = 3.0  # seconds that a silent name server may delay `edge-hub init`
LOOKUP_COMMAND = ("getent", "-s", "hosts:dns", "ahosts")
RESOLV_CONF = Path("/etc/resolv.conf")
SYSTEMD_RESOLVER = "127.0.0.53"
LOCAL_DOMAIN_SUFFIXES = (".local", ".localdomain")


def find_dns_name(addresses: Collection[str]) -> str:
    """Return the DNS name that resolves to this machine's ``addresses``, or ""."""
    host = os.uname().nodename
    with suppress(OSError, subprocess.SubprocessError, ValueError):
        output = subprocess.check_output(
            [*LOOKUP_COMMAND, host], stderr=subprocess.PIPE, text=True, timeout=LOOKUP_TIMEOUT
        )
        name = parse_getent(output, addresses)
        is_local = name == host.lower() and SYSTEMD_RESOLVER in RESOLV_CONF.read_text()
        return "" if is_local else name
    return ""


def parse_getent(output: str, addresses: Collection[str]) -> str:
    """Return the name in getent's output if it resolves only to ``addresses``."""
    lines = [line.split() for line in output.splitlines()]
    resolved = {words[0] for words in lines if words}
    name = next((words[2] for words in lines if len(words) > 2), "")  # noqa: PLR2004
    name = name.rstrip(".").lower()
    is_public = "." in name and not name.endswith(LOCAL_DOMAIN_SUFFIXES)
    return name if is_public and resolved and resolved <= set(addresses) else ""
