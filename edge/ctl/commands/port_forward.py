"""`edgectl port-forward`: a port of a container, on this machine."""

import re
import socket
import threading
from contextlib import suppress

import click

from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.options import DEPLOYMENTS, Chosen, shared
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit
from edge.ctl.remote import calling, targets
from edge.ctl.remote.stream import Stream
from edge.errors import ConfigError, EdgeError
from edge.remote.bodies import Forward

HERE = "127.0.0.1"
PORTS = re.compile(r"(?:(\d{1,5}):)?(\d{1,5})")
PORT_MAX = 65535
READ = 16 * 1024  # bytes


@click.command("port-forward")
@click.argument("workload", shell_complete=DEPLOYMENTS)
@click.argument("ports", metavar="[LOCAL:]PORT")
@shared
def port_forward(chosen: Chosen, workload: str, ports: str) -> None:
    """Reach PORT of a container of WORKLOAD at 127.0.0.1, until Ctrl-C.

    Only this machine can connect, and nothing is opened on the device. LOCAL 0 takes a
    free port.
    """
    local, remote = _parsed(ports)
    with open_fleet(chosen.context) as opened, _listen(local) as listening:
        row = targets.one(calling.replicas(opened, workload), workload)
        calling.device(opened, row.node)
        opened.operator  # noqa: B018 - asks for its passphrase now, not in a thread
        place = f"http://{HERE}:{listening.getsockname()[1]}"
        terminal.tell(f"{place} is port {remote} of {row.slot} on {row.node}; Ctrl-C")
        while True:
            connection = listening.accept()[0]
            body = Forward(slot=row.slot, port=remote)
            work = (opened, row.node, body, connection)
            threading.Thread(target=_serve, args=work, daemon=True).start()


def _parsed(text: str) -> tuple[int, int]:
    found = PORTS.fullmatch(text)
    if found:
        remote = int(found[2])
        local = int(found[1]) if found[1] else remote
        if local <= PORT_MAX and 0 < remote <= PORT_MAX:
            return local, remote
    raise Ended(Exit.USAGE, f"cannot forward {text!r}: write 80, or 8080:80")


def _listen(port: int) -> socket.socket:
    try:
        return socket.create_server((HERE, port))
    except OSError as error:
        problem = f"cannot listen at {HERE}:{port}: {error.strerror}"
        raise ConfigError(f"{problem}; choose another, as 8080:80") from error


def _serve(opened: Fleet, node: str, body: Forward, connection: socket.socket) -> None:
    """Serve one connection to its end."""
    try:
        with calling.call(opened, node, "port-forward", body) as stream:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=_up, args=(connection, stream), daemon=True).start()
            with suppress(OSError):
                while (piece := stream.take()) is not None:
                    connection.sendall(piece)
    except EdgeError as error:
        terminal.tell(f"edgectl: {error}")
    finally:
        with connection, suppress(OSError):
            # Closing it ends nothing while the other thread waits for more.
            connection.shutdown(socket.SHUT_RDWR)


def _up(connection: socket.socket, stream: Stream) -> None:
    with suppress(OSError, EdgeError):
        while content := connection.recv(READ):
            stream.send(content)
        stream.finish()
