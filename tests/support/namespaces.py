"""Runs a part of a test, or a whole script, in other namespaces."""

import ctypes
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

CLONE_NEWNET = 0x4000_0000
# The README's lab has the default name and addresses, so it needs its own namespaces. Killing the
# test also removes the lab.
UNSHARE = ("unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child")
ALONE = """
mount -t tmpfs none /run
mkdir /run/netns
ip link set lo up
exec sh -exc "$1"
"""


@contextmanager
def entered(namespace: str | Path) -> Iterator[None]:
    """Move this thread, and the programs that it starts, into the namespace at a path."""
    setns = ctypes.CDLL(None).setns
    with Path("/proc/thread-self/ns/net").open("rb") as own, Path(namespace).open("rb") as other:
        assert setns(other.fileno(), CLONE_NEWNET) == 0, f"cannot enter {namespace}"
        try:
            yield
        finally:
            assert setns(own.fileno(), CLONE_NEWNET) == 0, "cannot return to the test's namespace"


def open_socket(
    namespace: str | Path, kind: int = socket.SOCK_STREAM, family: int = socket.AF_INET
) -> socket.socket:
    """Return a socket that belongs to a namespace, with a timeout of 20 s."""
    with entered(namespace):
        sock = socket.socket(family, kind)
    sock.settimeout(20)
    return sock
