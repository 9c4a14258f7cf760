"""DNS service discovery with dnsmasq, for programs that ignore /etc/hosts.

dnsmasq gives all clients the same answers, but a container may see only its own
services. So each set of names gets its own process (1.5 MB), and nftables routes each
container to the right one. Other queries are forwarded to the device's DNS servers. One
more process answers the LAN if an operator enables that.

dnsmasq is optional: programs that read /etc/hosts work without it.
"""

import shutil
import socket
import subprocess
import zlib
from collections.abc import Iterable
from contextlib import suppress

from msgspec import Struct

from edge.services import site_dns
from node.network.commands import SEARCH_PATH
from node.network.dns.records import LAN_DNS_ARGS, DnsmasqArgs

DNSMASQ_COMMON_ARGS = (
    "--keep-in-foreground",  # with --no-daemon, one TCP client would block all others
    *("--user=", "--group="),  # the daemon may not change its user ID
    *("--pid-file=", "--log-facility=-", "--conf-file=/dev/null", "--no-hosts"),
    "--dns-loop-detect",  # the device's DNS server may be a container that queries us
)
EXIT_WITH_PARENT_WRAPPER = ("setpriv", "--pdeathsig", "TERM", "--")
CONTAINER_DNS_PORTS = range(61_100, 65_000)
"""Above the kernel's ephemeral ports, so that no client socket takes one during a restart."""
PORT_ATTEMPTS = 100
STOP_TIMEOUT = 1.0  # seconds; dnsmasq exits within milliseconds


class _Server(Struct):
    """A dnsmasq process and its port."""

    process: subprocess.Popen[bytes]
    port: int


class DnsmasqPool:
    """Manages this device's dnsmasq processes.

    Call it only from the main thread, because a process exits with the thread that started it.
    """

    def __init__(self) -> None:
        self._servers: dict[DnsmasqArgs, _Server] = {}
        self.is_installed = True
        self.failures: dict[DnsmasqArgs, str] = {}
        """The servers that the last sync found dead or could not start, with the reason."""

    def sync_processes(self, configs: Iterable[DnsmasqArgs]) -> dict[DnsmasqArgs, int]:
        """Run one dnsmasq per argument list, and return the port of each.

        The result is empty if dnsmasq is not installed.
        """
        program = shutil.which("dnsmasq", path=SEARCH_PATH)
        self.is_installed, self.failures = program is not None, {}
        desired = set(configs) if program else set()
        for args in self._servers.keys() - desired:
            _stop(self._servers.pop(args).process)
        for args in sorted(desired):
            if server := self._servers.get(args):
                if server.process.poll() is None:
                    continue
                self.failures[args] = f"exit code {self._servers.pop(args).process.returncode}"
            try:
                self._servers[args] = _start(str(program), args, self._free_port(args))
            except OSError as error:
                self.failures[args] = str(error)
        return {args: each.port for args, each in self._servers.items()}

    def _free_port(self, args: DnsmasqArgs) -> int:
        """Return a port for a server; raise `OSError` if there is none.

        A server gets the same port after a restart of the daemon, because conntrack keeps
        sending the queries of a long-lived client socket there.
        """
        first = CONTAINER_DNS_PORTS[zlib.crc32(repr(args).encode()) % len(CONTAINER_DNS_PORTS)]
        if LAN_DNS_ARGS[0] in args:
            first = site_dns.SERVER_PORT
        taken = {each.port for each in self._servers.values()}
        for port in range(first, first + PORT_ATTEMPTS):
            if port not in taken and _is_free(port):
                return port
        raise OSError(f"no free port from {first} on")


def _start(program: str, args: DnsmasqArgs, port: int) -> _Server:
    process = subprocess.Popen(
        (*EXIT_WITH_PARENT_WRAPPER, program, *DNSMASQ_COMMON_ARGS, f"--port={port}", *args),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    return _Server(process, port)


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Stop a server and wait for it, so that its successor can have the same port."""
    process.terminate()
    with suppress(subprocess.TimeoutExpired):
        process.wait(STOP_TIMEOUT)
    process.kill()


def _is_free(port: int) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as tcp:
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # ignore TIME_WAIT
        try:
            udp.bind(("", port))
            tcp.bind(("", port))
        except OSError:
            return False
    return True
