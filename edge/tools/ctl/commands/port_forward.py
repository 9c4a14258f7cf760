"""`edgectl port-forward`: forwards a local port to a container."""

import re
import socket
import threading
from contextlib import suppress

import click

from edge.errors import ConfigError, EdgeError
from edge.remote.bodies import PortForwardRequest
from edge.remote.channel import CHUNK_BYTES_MAX
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client, targets
from edge.tools.ctl.remote.stream import DeviceStream

LOOPBACK = "127.0.0.1"
PORTS_PATTERN = re.compile(r"(?:(\d{1,5}):)?(\d{1,5})")
PORT_MAX = 65535


@click.command("port-forward")
@click.argument("workload", shell_complete=COMPLETE_DEPLOYMENTS)
@click.argument("ports", metavar="[LOCAL:]PORT")
@global_options
def port_forward(opts: GlobalOptions, workload: str, ports: str) -> None:
    """Forward a local port to PORT of a WORKLOAD container, until Ctrl-C.

    The local port listens on 127.0.0.1 only, and no port is opened on the device. LOCAL defaults to
    PORT, and 0 picks a free port.
    """
    local, remote = _parse_ports(ports)
    with open_fleet(opts.context) as fleet, _listen(local) as listener:
        row = targets.pick_replica(call_client.candidate_replicas(fleet, workload), workload)
        call_client.verify_enrolment(fleet, row.node)
        fleet.operator_key  # noqa: B018 - asks for its passphrase now, not in a thread
        bound = f"{LOOPBACK}:{listener.getsockname()[1]}"
        terminal.print_message(f"forwarding {bound} to port {remote} of {row.slot} on {row.node}")
        while True:
            connection = listener.accept()[0]
            body = PortForwardRequest(slot=row.slot, port=remote)
            work = (fleet, row.node, body, connection)
            threading.Thread(target=_serve, args=work, daemon=True).start()


def _parse_ports(text: str) -> tuple[int, int]:
    match = PORTS_PATTERN.fullmatch(text)
    if match:
        remote = int(match[2])
        local = int(match[1]) if match[1] else remote
        if local <= PORT_MAX and 0 < remote <= PORT_MAX:
            return local, remote
    raise CommandExit(ExitCode.USAGE, f"cannot forward {text!r}: expected 80 or 8080:80")


def _listen(port: int) -> socket.socket:
    try:
        return socket.create_server((LOOPBACK, port))
    except OSError as error:
        problem = f"cannot listen at {LOOPBACK}:{port}: {error.strerror}"
        raise ConfigError(f"{problem}; choose another local port, such as 8080:80") from error


def _serve(fleet: Fleet, node: str, body: PortForwardRequest, connection: socket.socket) -> None:
    """Proxy one connection until it closes."""
    try:
        with call_client.open_call(fleet, node, "port-forward", body) as stream:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=_send, args=(connection, stream), daemon=True).start()
            with suppress(OSError):
                while (piece := stream.take()) is not None:
                    connection.sendall(piece)
    except EdgeError as error:
        terminal.print_message(f"edgectl: {error}")
    finally:
        with connection, suppress(OSError):
            # close() alone has no effect while the other thread is blocked in recv().
            connection.shutdown(socket.SHUT_RDWR)


def _send(connection: socket.socket, stream: DeviceStream) -> None:
    with suppress(OSError, EdgeError):
        while content := connection.recv(CHUNK_BYTES_MAX):
            stream.send(content)
        stream.send_eof()
