"""A DNS client that never retries, and a list of a device's DNS servers."""

import socket
import subprocess

from edge.services.site_dns import PROCESS_NAME
from tests.support import namespaces


def query(sock: socket.socket, name: str) -> str:
    """Send one query on a connected UDP socket; return the name's address, or ""."""
    labels = b"".join(bytes([len(each)]) + each.encode() for each in name.split("."))
    sock.send(bytes([0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]) + labels + bytes([0, 0, 1, 0, 1]))
    reply = sock.recv(512)
    return socket.inet_ntoa(reply[-4:]) if reply[7] else ""


def connect(namespace: str, server: str = "240.0.0.1") -> socket.socket:
    sock = namespaces.open_socket(namespace, socket.SOCK_DGRAM)
    sock.connect((server, 53))
    return sock


def resolve(namespace: str, name: str, server: str = "240.0.0.1") -> str:
    with connect(namespace, server) as sock:
        return query(sock, name)


def server_pids(neighbour_pid: int) -> set[int]:
    """Return Tutti's dnsmasq processes in the network namespace of another process."""
    command = ["pgrep", "--ns", str(neighbour_pid), "--nslist", "net", "-f", f"^{PROCESS_NAME} "]
    return set(map(int, subprocess.run(command, capture_output=True, check=False).stdout.split()))
