"""DNS service discovery with dnsmasq, for programs that ignore /etc/hosts.

dnsmasq gives all clients the same answers, but a container may see only its own
services. So each set of names gets its own process (1.5 MB), and nftables routes each
container to the right one. Other queries are forwarded to the device's DNS servers. One
more process answers the LAN if an operator enables that.

Like the containers, the processes outlive the daemon, and the next daemon adopts them. dnsmasq
cannot reload its records, so a change starts a new process before the old one is stopped.

dnsmasq is optional: programs that read /etc/hosts work without it.
"""

import asyncio
import os
import shutil
import signal
import socket
import subprocess
import sys
import zlib
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.services import site_dns
from edge.util import syscalls
from node.containers import processes
from node.network import conntrack
from node.network.commands import SEARCH_PATH
from node.network.dns.records import LAN_DNS_ARGS, DnsmasqArgs

DNSMASQ_COMMON_ARGS = (
    "--keep-in-foreground",  # with --no-daemon, one TCP client would block all others
    *("--user=", "--group="),  # the daemon may not change its user ID
    *("--pid-file=", "--log-facility=-", "--conf-file=/dev/null", "--no-hosts"),
    "--dns-loop-detect",  # the device's DNS server may be a container that queries us
)
LAUNCHER = (sys.executable, "-IS", str(Path(__file__).with_name("launcher.py")))
"""Runs as a script without site-packages, which starts faster than a module."""
CONTAINER_DNS_PORTS = range(61_100, 65_000)
"""Above the kernel's ephemeral ports, so that no client socket takes one during a restart."""
PORT_ATTEMPTS = 100
START_TIMEOUT = 30.0  # seconds; long only on a starved device
START_POLL_INTERVAL = 0.01
STOP_TIMEOUT = 1.0  # seconds
DRAIN_PERIOD = 2.0
"""Seconds for which a replaced server keeps running, to answer the queries it has received."""


class _Server(Struct):
    """A dnsmasq process and its port."""

    pidfd: int
    port: int
    child: subprocess.Popen[bytes] | None = None
    """None if an earlier daemon started the process."""
    unused_since: float | None = None


class DnsmasqPool:
    """Manages this device's dnsmasq processes."""

    def __init__(self) -> None:
        self._servers = _adopt_servers()
        """Oldest first."""
        self._desired: Collection[DnsmasqArgs] = ()
        self.is_installed = True
        self.failures: dict[DnsmasqArgs, str] = {}
        """The servers that the last sync found dead or could not start, with the reason."""

    @property
    def draining_ports(self) -> frozenset[int]:
        """Return the ports of the servers that `stop_drained_servers` has yet to stop."""
        return frozenset(e.port for args, e in self._servers.items() if args not in self._desired)

    def select_lan_args(self, desired: DnsmasqArgs, *, is_starting: bool) -> DnsmasqArgs:
        """Return ``desired``, or the running LAN server's arguments if the change has to wait.

        It waits for one of the LAN's ports to become free. A daemon that ``is_starting`` may not
        have heard from the other devices yet, so it does not drop their records.
        """
        running = [
            k
            for k, v in self._servers.items()
            if LAN_DNS_ARGS[0] in k and not processes.has_ended(v.pidfd)
        ]
        if not running:
            return desired
        is_incomplete = is_starting and not self._servers[running[-1]].child
        is_incomplete = is_incomplete and set(desired) <= set(running[-1])
        has_no_port = len(running) >= len(site_dns.SERVER_PORTS)
        return running[-1] if is_incomplete or has_no_port else desired

    async def sync_processes(self, configs: Iterable[DnsmasqArgs]) -> dict[DnsmasqArgs, int]:
        """Run one dnsmasq per argument list, and return the port of each once it listens.

        The result is empty if dnsmasq is not installed.
        """
        program = shutil.which("dnsmasq", path=SEARCH_PATH)
        self.is_installed = program is not None
        self.failures = {}
        self._desired = set(configs) if program else set()
        for args in sorted(self._desired):
            if server := self._servers.get(args):
                server.unused_since = None
                if not processes.has_ended(server.pidfd):
                    continue
                _stop(self._servers.pop(args))
                code = server.child.returncode if server.child else "unknown"
                self.failures[args] = f"exit code {code}"
            try:
                port = self._free_port(args)
                self._servers[args] = await _start(str(program), args, port)
            except OSError as error:
                self.failures[args] = str(error)
        return {args: each.port for args, each in self._servers.items() if args in self._desired}

    async def stop_drained_servers(self) -> None:
        """Stop the servers that have been unused for a while.

        Call it only when nftables sends new clients to the ports from the last sync.
        """
        now = asyncio.get_running_loop().time()
        for args in self._servers.keys() - self._desired:
            server = self._servers[args]
            if server.unused_since is None:
                server.unused_since = now
            elif now - server.unused_since >= DRAIN_PERIOD:
                await asyncio.to_thread(_move_clients_and_stop, self._servers.pop(args))

    def _free_port(self, args: DnsmasqArgs) -> int:
        """Return a port for a server; raise `OSError` if there is none.

        A server gets the same port after a crash, because conntrack keeps sending the queries
        of a long-lived client socket there.
        """
        first = CONTAINER_DNS_PORTS[zlib.crc32(repr(args).encode()) % len(CONTAINER_DNS_PORTS)]
        if LAN_DNS_ARGS[0] in args:
            first = site_dns.SERVER_PORTS[0]
        taken = {
            each.port for each in self._servers.values() if not processes.has_ended(each.pidfd)
        }
        for port in range(first, first + PORT_ATTEMPTS):
            if port not in taken and _is_free(port):
                return port
        raise OSError(f"no free port from {first} on")


def upstream_args() -> DnsmasqArgs:
    """Return the arguments without which dnsmasq would not start on this device.

    It exits if /etc/resolv.conf links into a missing folder, as it does while systemd-resolved or
    NetworkManager is not running. Service names must work without an upstream server.
    """
    return () if Path(os.path.realpath("/etc/resolv.conf")).parent.is_dir() else ("--no-resolv",)


def _adopt_servers() -> dict[DnsmasqArgs, _Server]:
    """Return the servers that earlier daemons started in this network namespace, oldest first.

    An outdated or duplicate server gets a key that matches no configuration, so it is replaced.
    """
    servers: dict[DnsmasqArgs, _Server] = {}
    pids = (int(each.name) for each in processes.PROC.glob("[0-9]*") if _is_server(each))
    for pid in sorted(pids, key=lambda each: processes.process_start_time(each) or 0.0):
        folder = processes.PROC / str(pid)
        with suppress(OSError, ValueError):  # it has just exited
            _, port, *words = os.fsdecode((folder / "cmdline").read_bytes()).split("\0")[:-1]
            args = tuple(each for each in words if each not in DNSMASQ_COMMON_ARGS)
            is_upgraded = not (folder / "exe").readlink().exists()
            if is_upgraded or words != [*DNSMASQ_COMMON_ARGS, *args] or args in servers:
                args += (f"outdated-{pid}",)
            servers[args] = _Server(
                port=int(port.removeprefix("--port=")), pidfd=syscalls.pidfd_open(pid)
            )
    return servers


def _is_server(folder: Path) -> bool:
    """Return whether a process is one of this device's servers, and not a fork for a TCP client."""
    prefix = f"{site_dns.PROCESS_NAME}\0".encode()
    pid = int(folder.name)
    try:
        with (folder / "cmdline").open("rb") as file:
            is_named = file.read(len(prefix)) == prefix
        own_network = processes.PROC / "self/ns/net"
        return is_named and os.getsid(pid) == pid and own_network.samefile(folder / "ns/net")
    except OSError:
        return False


async def _start(program: str, args: DnsmasqArgs, port: int) -> _Server:
    """Start a server and wait until it listens; raise `OSError` if it does not."""
    child = subprocess.Popen(  # noqa: ASYNC220 - asyncio would kill it when the daemon exits
        (*LAUNCHER, program, site_dns.PROCESS_NAME, f"--port={port}", *DNSMASQ_COMMON_ARGS, *args),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd="/",
        start_new_session=True,
    )
    clock = asyncio.get_running_loop().time
    deadline = clock() + START_TIMEOUT
    while child.poll() is None and clock() < deadline:
        with suppress(OSError):
            if _is_listening(child.pid, port):
                return _Server(syscalls.pidfd_open(child.pid), port, child)
        await asyncio.sleep(START_POLL_INTERVAL)
    child.kill()
    raise OSError(f"exit code {child.wait()}")


def _is_listening(pid: int, port: int) -> bool:
    """Return whether a server has bound its port and is idle. A firewall may block test queries."""
    sockets = (processes.PROC / f"{pid}/net/udp").read_text()
    is_waiting = ") S " in (processes.PROC / f"{pid}/stat").read_text()
    return is_waiting and f":{port:04X} 00000000:0000" in sockets


def _move_clients_and_stop(server: _Server) -> None:
    """Send long-lived client sockets to the server's successor, and then stop the server."""
    ports = ("--orig-port-dst", str(site_dns.DNS_PORT), "--reply-port-src", str(server.port))
    for family in ("ipv4", "ipv6"):
        conntrack.delete("--family", family, "--proto", "udp", *ports)
    _stop(server)


def _stop(server: _Server) -> None:
    for number in (signal.SIGTERM, signal.SIGKILL):
        with suppress(ProcessLookupError):
            syscalls.pidfd_send_signal(server.pidfd, number)
        if processes.has_ended(server.pidfd, STOP_TIMEOUT):
            break
    if server.child:
        server.child.poll()
    os.close(server.pidfd)


def _is_free(port: int) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as tcp:
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # ignore TIME_WAIT
        try:
            udp.bind(("", port))
            tcp.bind(("", port))
        except OSError:
            return False
    return True
