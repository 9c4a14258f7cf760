"""Runs Debian's Squid on loopback, with a login and names that only it resolves."""

import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from edge.web.proxy_setting import ProxySetting
from tests.support.broker_site import HOST, TIMEOUT, free_port

HUB_NAME = "hub.test"
USER = "till"
PASSWORD = "s3cret p@ss/:%"
CONFIG = """
http_port {host}:{port}
visible_hostname squid.test
hosts_file {folder}/hosts
dns_nameservers {host}
auth_param basic program /usr/lib/squid/basic_ncsa_auth {folder}/users
auth_param basic children 1
acl users proxy_auth REQUIRED
acl allowed port {ports}
http_access deny !users
http_access allow allowed
http_access deny all
read_timeout {idle} seconds
cache deny all
cache_mem 0
pinger_enable off
pid_filename none
netdb_filename none
access_log stdio:{folder}/access.log
cache_log {folder}/cache.log
shutdown_lifetime 0 seconds
"""


@dataclass(frozen=True, slots=True)
class Squid:
    """A running Squid."""

    setting: ProxySetting
    folder: Path


@contextmanager
def run_squid(ports: Sequence[int], *, idle_timeout: int = 900) -> Iterator[Squid]:
    """Run a Squid that allows only ``ports``, and resolves `HUB_NAME` to loopback."""
    port = free_port()
    with tempfile.TemporaryDirectory(dir="/tmp") as name:  # Squid drops root's privileges
        folder = Path(name)
        folder.chmod(0o777)
        hashed = subprocess.check_output(["openssl", "passwd", "-apr1", PASSWORD], text=True)
        allowed = " ".join(map(str, ports))
        config = CONFIG.format(host=HOST, port=port, folder=name, ports=allowed, idle=idle_timeout)
        texts = {"users": f"{USER}:{hashed}", "hosts": f"{HOST} {HUB_NAME}\n", "conf": config}
        for file, text in texts.items():
            (folder / file).write_text(text)
            (folder / file).chmod(0o644)
        service = f"test{os.getpid()}x{port}"  # names its shared memory
        process = subprocess.Popen(["/usr/sbin/squid", "-N", "-n", service, "-f", f"{name}/conf"])
        try:
            _wait_until_listening(process, port)
            yield Squid(ProxySetting(host=HOST, port=port, user=USER, password=PASSWORD), folder)
        finally:
            process.terminate()
            process.wait()


def _wait_until_listening(process: subprocess.Popen, port: int) -> None:
    deadline = time.monotonic() + TIMEOUT
    while process.poll() is None and time.monotonic() < deadline:
        with suppress(OSError), socket.create_connection((HOST, port)):
            return
        time.sleep(0.05)
    raise AssertionError("Squid did not start")
