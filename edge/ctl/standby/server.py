"""The `edgectl` that stands by: loaded, and copied for each command.

Started by `edge.ctl.home.agent` with a socket that listens already, and there as long
as the agent is. It begins nothing that was loaded from files which are others by now.
"""

import gc
import os
import select
import signal
import socket
import sys
import time
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import TextIO, cast

from msgspec import Struct

from edge.ctl.home import agent
from edge.ctl.output.exits import Exit
from edge.ctl.standby import client
from edge.errors import ConfigError

COMMANDS = ("deploy", "describe", "plan", "show", "why")
LOADED = (
    *(f"edge.ctl.commands.{name}" for name in COMMANDS),
    # What a deploy loads only while the hub answers.
    *(f"edge.ctl.deploy.{name}" for name in ("delivery", "manifests", "watch")),
)
LOOK_EVERY = 60.0
"""Seconds between looks whether the agent is still there."""
REQUEST_WITHIN = 5.0  # seconds
LEAVES_WITHIN, WAITS = 2.0, 0.002  # seconds; the agent answers, then it ends
REQUEST_MAX = 4 << 20
"""Bytes: Linux gives a program no more words and variables than about 2 MiB."""
STREAMS = 3


class Typed(Struct, frozen=True, kw_only=True):
    """A command as somebody typed it."""

    beginning: str
    """What it was given by whoever started it, as `client.beginning` has it."""
    umask: int
    streams: tuple[str, ...]
    """Encoding of each, and what is done with what it cannot say."""
    words: tuple[str, ...]
    environment: dict[bytes, bytes]


def begin() -> None:
    """Have one stand by while the agent holds a key."""
    where = Path(client.path())
    if not agent.is_heard(where):
        with suppress(ConfigError):  # the key is unlocked, and that was asked for
            agent.start(__name__, where)


def end() -> None:
    """Have it see that the agent left, and leave as well."""
    until = time.monotonic() + LEAVES_WITHIN
    while agent.path().exists() and time.monotonic() < until:
        time.sleep(WAITS)
    agent.is_heard(Path(client.path()))


def parse(said: bytes) -> Typed:
    """Return what `client` tells; raise `ValueError` for anything else."""
    beginning, umask, first, second, third, count, *rest = said.split(b"\0")
    size = int(count)
    return Typed(
        beginning=os.fsdecode(beginning),
        umask=int(umask),
        streams=tuple(each.decode() for each in (first, second, third)),
        words=tuple(map(os.fsdecode, rest[:size])),
        environment=dict(_pair(each) for each in rest[size:]),
    )


def _pair(said: bytes) -> tuple[bytes, bytes]:
    key, _, value = said.partition(b"=")
    return key, value


def main(arguments: list[str]) -> None:
    """Leave a child behind that stands by at an inherited socket; return at once."""
    if os.fork():
        os._exit(0)
    with socket.socket(fileno=int(arguments[0])) as listener:
        try:
            _stand_by(listener)
        finally:
            with suppress(OSError):
                Path(client.path()).unlink()


def _stand_by(listener: socket.socket) -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # copies need no burial
    for name in LOADED:
        import_module(name)
    gc.collect()
    gc.freeze()
    files = _files()
    listener.settimeout(LOOK_EVERY)
    while agent.is_heard(agent.path()) and files == _files(files):
        with suppress(TimeoutError):
            peer, _ = listener.accept()
            if not agent.path().exists() or files != _files(files):
                return
            if not os.fork():
                listener.close()
                _attend(peer)
            peer.close()


def _files(known: dict[str, int] | None = None) -> dict[str, int]:
    """Return when each file changed that something was loaded from."""
    names = known or {
        str(each.__file__): 0 for each in list(sys.modules.values()) if _has_file(each)
    }
    found = {}
    for name in names:
        with suppress(OSError):
            found[name] = Path(name).stat().st_mtime_ns
    return found


def _has_file(module: object) -> bool:
    return isinstance(getattr(module, "__file__", None), str)


def _attend(peer: socket.socket) -> None:
    """Have one command done, and tell how it ended; never return."""
    code = 1
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        peer.settimeout(REQUEST_WITHIN)
        asked = _receive(peer) if agent.is_ours(peer) else None
        if asked is not None:
            peer.sendall(client.TAKES)
            if child := os.fork():
                peer.sendall(bytes([follow(peer, child)]))
            else:
                _become(*asked)
        code = 0
    except KeyboardInterrupt:  # before the command began
        code = Exit.INTERRUPTED
    finally:
        os._exit(code)


def _receive(peer: socket.socket) -> tuple[Typed, list[int]] | None:
    """Return a request and its open files, None where it has to begin anew."""
    size, descriptors, _, _ = socket.recv_fds(peer, client.SIZE, STREAMS + 1)
    length = int.from_bytes(size, "big")
    if len(descriptors) != STREAMS + 1 or length > REQUEST_MAX:
        return None
    said = b""
    while len(said) < length:
        if not (piece := peer.recv(length - len(said))):
            return None
        said += piece
    request = parse(said)
    is_alike = request.beginning == client.beginning()
    return (request, descriptors) if is_alike else None


def follow(peer: socket.socket, child: int) -> int:
    """Return how a command ended; pass on that somebody wants it to."""
    ends = os.pidfd_open(child)
    watched = select.poll()
    watched.register(ends, select.POLLIN)
    watched.register(peer, select.POLLIN)
    while True:
        ready = {number for number, _ in watched.poll()}
        if ends in ready:
            _, status = os.waitpid(child, 0)
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else client.KILLED - code
        said = peer.recv(1)
        os.kill(child, said[0] if said else signal.SIGTERM)
        if not said:
            watched.unregister(peer)


def _become(request: Typed, descriptors: list[int]) -> None:
    """Be the command, in the place where it was typed; never return."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for number, given in enumerate(descriptors[:STREAMS]):
        os.dup2(given, number)
    os.fchdir(descriptors[STREAMS])
    for given in descriptors:
        os.close(given)
    os.umask(request.umask)
    os.environb.clear()
    os.environb.update(request.environment)
    time.tzset()
    sys.argv = ["edgectl", *request.words]
    first, second, third = request.streams
    sys.stdin = _stream(0, "r", first)
    sys.stdout, sys.stderr = _stream(1, "w", second), _stream(2, "w", third)
    import_module("edge.install.programs").begin()


def _stream(number: int, mode: str, spelled: str) -> TextIO:
    """Return a standard stream as Python makes it."""
    encoding, errors = spelled.split()
    has_lines = number == STREAMS - 1 or os.isatty(number)
    made = open(  # noqa: SIM115 - it ends with us
        number,
        mode,
        buffering=1 if has_lines else -1,
        encoding=encoding,
        errors=errors,
        closefd=False,
    )
    return cast("TextIO", made)


if __name__ == "__main__":
    main(sys.argv[1:])
