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
from collections.abc import Iterable
from contextlib import suppress

from msgspec import Struct

from edge.services.policy import SERVICE_DOMAIN, ServiceRecord
from node.network.commands import SEARCH_PATH
from node.network.nft_table import LOOPBACK
from node.network.peers import LanDnsRecords

ServiceNames = tuple[ServiceRecord, ...]
"""The DNS records of the services that one container may call, sorted."""
DnsmasqArgs = tuple[str, ...]
"""The arguments of one dnsmasq process. They also identify the process."""
DNSMASQ_COMMON_ARGS = (
    "--no-daemon",  # also keeps the user ID, which the daemon may not change
    "--conf-file=/dev/null",
    "--no-hosts",
    f"--local=/{SERVICE_DOMAIN}/",
    "--dns-loop-detect",  # the device's DNS server may be a container that queries us
)
CONTAINER_DNS_ARGS = ("--bind-interfaces", f"--listen-address={LOOPBACK}")
LAN_DNS_ARGS = ("--bind-dynamic", "--local-service")
"""dnsmasq options for the LAN's DNS server, which answers only directly attached networks."""
EXIT_WITH_PARENT_WRAPPER = ("setpriv", "--pdeathsig", "TERM", "--")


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

    def sync_processes(self, configs: Iterable[DnsmasqArgs]) -> dict[DnsmasqArgs, int]:
        """Run one dnsmasq per argument list, and return the port of each.

        The result is empty if dnsmasq is not installed.
        """
        program = shutil.which("dnsmasq", path=SEARCH_PATH)
        desired = set(configs) if program else set()
        for args in self._servers.keys() - desired:
            self._servers.pop(args).process.terminate()
        for args in desired:
            server = self._servers.get(args)
            if server is None or server.process.poll() is not None:
                with suppress(OSError):
                    self._servers[args] = _start(str(program), args)
        return {args: each.port for args, each in self._servers.items()}


def _start(program: str, args: DnsmasqArgs) -> _Server:
    port = _free_port()
    process = subprocess.Popen(
        (*EXIT_WITH_PARENT_WRAPPER, program, *DNSMASQ_COMMON_ARGS, f"--port={port}", *args),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    return _Server(process, port)


def container_dns_args(names: ServiceNames) -> DnsmasqArgs:
    """Return dnsmasq arguments that serve a container's service names and SRV records.

    An SRV record looks like ``_5432._tcp.db.shop.internal``.
    """
    args = [*CONTAINER_DNS_ARGS]
    for record in names:
        args.append(f"--host-record={record.name},{record.address}")
        for served in record.service.serves if record.name.endswith(SERVICE_DOMAIN) else ():
            label = f"_{served.port}._{served.protocol}"
            args.append(f"--srv-host={label}.{record.name},{record.name},{served.port}")
    return tuple(args)


def lan_dns_args(names: LanDnsRecords) -> DnsmasqArgs:
    """Return dnsmasq arguments that serve address and SRV records to the LAN."""
    args = [*LAN_DNS_ARGS]
    for name, (addresses, ports) in names.items():
        args += [f"--host-record={name},{each}" for each in addresses]
        for port in ports:
            number = port.partition(".")[0].removeprefix("_")
            args.append(f"--srv-host={port}.{name},{name},{number}")
    return tuple(args)


def _free_port() -> int:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.bind((LOOPBACK, 0))
        return int(probe.getsockname()[1])
