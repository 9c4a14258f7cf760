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
from collections.abc import Iterable, Iterator
from contextlib import suppress

from msgspec import Struct

from edge.services.policy import DOMAIN, Name
from node.network.abroad import LanNames
from node.network.programs import PATH
from node.network.table import ASKED_AT

Names = tuple[Name, ...]
"""The names that one container may call, sorted."""
Words = tuple[str, ...]
"""The arguments of one dnsmasq process. They also identify the process."""
OPTIONS = (
    "--no-daemon",  # also keeps the user ID, which the daemon may not change
    "--conf-file=/dev/null",
    "--no-hosts",
    f"--local=/{DOMAIN}/",
    "--dns-loop-detect",  # the device's DNS server may be a container that queries us
)
FOR_CONTAINERS = ("--bind-interfaces", f"--listen-address={ASKED_AT}")
FOR_LAN = ("--bind-dynamic", "--local-service")
"""Answer only clients on a network that this device is attached to."""
ENDS_WITH_US = ("setpriv", "--pdeathsig", "TERM", "--")


class _Server(Struct):
    """A dnsmasq process and its port."""

    process: subprocess.Popen[bytes]
    port: int


class Resolver:
    """All dnsmasq processes. Use it from the main thread: they exit with it."""

    def __init__(self) -> None:
        self._servers: dict[Words, _Server] = {}

    def serve(self, configs: Iterable[Words]) -> dict[Words, int]:
        """Run one process per config; return their ports (none without dnsmasq)."""
        program = shutil.which("dnsmasq", path=PATH)
        desired = set(configs) if program else set()
        for args in self._servers.keys() - desired:
            self._servers.pop(args).process.terminate()
        for args in desired:
            server = self._servers.get(args)
            if server is None or server.process.poll() is not None:
                with suppress(OSError):
                    self._servers[args] = _start(str(program), args)
        return {args: each.port for args, each in self._servers.items()}


def _start(program: str, args: Words) -> _Server:
    port = _free_port()
    process = subprocess.Popen(
        (*ENDS_WITH_US, program, *OPTIONS, f"--port={port}", *args),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    return _Server(process, port)


def for_container(names: Names) -> Words:
    """Return arguments for a container's names and SRV records.

    An SRV record looks like ``_5432._tcp.db.shop.internal``.
    """
    return (*FOR_CONTAINERS, *_records(names))


def for_lan(names: LanNames) -> Words:
    """Return arguments for the LAN's address and SRV records."""
    args = [*FOR_LAN]
    for name, (addresses, ports) in names.items():
        args += [f"--host-record={name},{each}" for each in addresses]
        for port in ports:
            number = port.partition(".")[0].removeprefix("_")
            args.append(f"--srv-host={port}.{name},{name},{number}")
    return tuple(args)


def _records(names: Names) -> Iterator[str]:
    for each in names:
        yield f"--host-record={each.name},{each.address}"
        for served in each.service.serves if each.name.endswith(DOMAIN) else ():
            record = f"_{served.port}._{served.protocol}.{each.name}"
            yield f"--srv-host={record},{each.name},{served.port}"


def _free_port() -> int:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.bind((ASKED_AT, 0))
        return int(probe.getsockname()[1])
