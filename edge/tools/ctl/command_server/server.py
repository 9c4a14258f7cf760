"""The command server: a preloaded `edgectl` that forks for each command.

`edge.tools.ctl.home.agent` starts it with a socket that already listens, and it lives as long
as the key agent. It exits if a file that it imported has changed.
"""

import gc
import os
import select
import signal
import socket
import ssl
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import TextIO, cast

import msgspec
from msgspec import Struct

from edge.documents import codec
from edge.errors import ConfigError
from edge.tools.ctl import startup
from edge.tools.ctl.command_server import client
from edge.tools.ctl.home import agent, system
from edge.tools.ctl.output.exits import ExitCode
from edge.util import syscalls
from edge.util.units import MIB

PRELOADED_COMMANDS = ("deploy", "describe", "maintenance", "plan", "show", "why")
PRELOADED_MODULES = (
    *(f"edge.tools.ctl.commands.{name}" for name in PRELOADED_COMMANDS),
    # Modules that a deploy otherwise imports while it waits for the hub.
    "edge.events.audit",
    "edge.tools.ctl.commands.shared.confirmation",
    "edge.tools.ctl.deploy.pipeline",
    "edge.tools.ctl.deploy.submission",
    "edge.tools.ctl.deploy.loading.deployed_lookup",
    "edge.tools.ctl.deploy.loading.manifests",
    "edge.tools.ctl.fleet.log_tails",
    "edge.tools.ctl.waiting.watch",
    "edge.tools.ctl.main",
    "ctypes",
    "encodings.idna",
    "encodings.utf_8_sig",
)
KEY_AGENT_CHECK_INTERVAL = 60.0
"""Seconds between checks that the key agent is still running."""
REQUEST_TIMEOUT = 5.0  # seconds
EXIT_POLL = 0.002  # seconds
EXIT_TIMEOUT = 2.0  # seconds; the agent replies, then exits
MAX_REQUEST_BYTES = 4 * MIB
"""The size limit of a request. Linux limits arguments and environment to about 2 MiB."""
STDIO_COUNT = 3


class CommandRequest(Struct, frozen=True, kw_only=True):
    """A client's command line, with the working directory and environment to run it in."""

    fingerprint: str
    """The client's startup settings, such as its namespaces; they must match the server's."""
    umask: int
    streams: tuple[str, ...]
    """The encoding and error handler of stdin, stdout and stderr."""
    arguments: tuple[str, ...]
    environment: dict[bytes, bytes]


def start() -> None:
    """On Linux, start the command server, which runs while the key agent holds an unlocked key."""
    address = Path(client.socket_path())
    if system.IS_LINUX and not agent.is_listening(address):
        with suppress(ConfigError):  # unlocking the key has succeeded anyway
            agent.start_socket_daemon(__name__, address)


def stop() -> None:
    """Wait for the key agent to exit, then wake the command server so that it exits too."""
    until = time.monotonic() + EXIT_TIMEOUT
    while agent.socket_path().exists() and time.monotonic() < until:
        time.sleep(EXIT_POLL)
    agent.is_listening(Path(client.socket_path()))


def parse_request(data: bytes) -> CommandRequest:
    """Parse a request from `client`; raise `ValueError` if it is malformed."""
    fingerprint, umask, stdin, stdout, stderr, count, *rest = data.split(b"\0")
    size = int(count)
    variables = (each.partition(b"=") for each in rest[size:])
    return CommandRequest(
        fingerprint=os.fsdecode(fingerprint),
        umask=int(umask),
        streams=tuple(each.decode() for each in (stdin, stdout, stderr)),
        arguments=tuple(map(os.fsdecode, rest[:size])),
        environment={key: value for key, _, value in variables},
    )


def main(arguments: list[str]) -> None:
    """Start the command server as a daemon: fork, and serve the inherited socket in the child."""
    if os.fork():
        os._exit(0)
    with socket.socket(fileno=int(arguments[0])) as listener:
        try:
            _serve(listener)
        finally:
            with suppress(OSError):
                Path(client.socket_path()).unlink()


def _serve(listener: socket.socket) -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reap children automatically
    _preload()
    files = _module_mtimes()
    listener.settimeout(KEY_AGENT_CHECK_INTERVAL)
    while agent.is_listening(agent.socket_path()):
        peer = None
        with suppress(TimeoutError):
            peer, _ = listener.accept()
        if not agent.socket_path().exists() or files != _module_mtimes(files):
            return
        if peer is not None:
            if not os.fork():
                listener.close()
                _handle_connection(peer)
            peer.close()


def _preload() -> None:
    """Import modules and analyse types, which together take longer than a small deploy."""
    for name in PRELOADED_MODULES:
        import_module(name)
    codec.warm_caches()
    for shape in _struct_types(Struct):
        with suppress(AttributeError, NameError, RecursionError, TypeError):  # not all are decoded
            msgspec.json.Decoder(shape)  # msgspec stores its analysis in the class
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the first context initialises OpenSSL
    gc.collect()
    gc.freeze()


def _struct_types(base: type[Struct]) -> Iterator[type[Struct]]:
    for shape in base.__subclasses__():
        yield shape
        yield from _struct_types(shape)


def _module_mtimes(known: dict[str, int] | None = None) -> dict[str, int]:
    """Return the modification time of each imported file."""
    paths = (getattr(module, "__file__", None) for module in list(sys.modules.values()))
    names = known or [path for path in paths if isinstance(path, str)]
    mtimes = {}
    for name in names:
        with suppress(OSError):
            mtimes[name] = os.stat(name).st_mtime_ns  # noqa: PTH116 - Path is much slower
    return mtimes


def _handle_connection(peer: socket.socket) -> None:
    """Run the client's command, send it the exit code, and exit this forked process."""
    code = 1
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        peer.settimeout(REQUEST_TIMEOUT)
        request = _receive(peer) if agent.is_socket_peer_same_user(peer) else None
        if request is not None:
            peer.sendall(client.ACCEPTED_REPLY)
            if child := os.fork():
                peer.sendall(bytes([wait_for_child(peer, child)]))
            else:
                _run_command(*request)
        code = 0
    except KeyboardInterrupt:  # before the command began
        code = ExitCode.INTERRUPTED
    finally:
        os._exit(code)


def _receive(peer: socket.socket) -> tuple[CommandRequest, list[int]] | None:
    """Read a request and its file descriptors; return None if the server cannot run it."""
    size, descriptors, _, _ = socket.recv_fds(peer, client.LENGTH_PREFIX_BYTES, STDIO_COUNT + 1)
    length = int.from_bytes(size, "big")
    if len(descriptors) != STDIO_COUNT + 1 or length > MAX_REQUEST_BYTES:
        return None
    data = b""
    while len(data) < length:
        if not (piece := peer.recv(length - len(data))):
            return None
        data += piece
    request = parse_request(data)
    is_compatible = request.fingerprint == client.describe_process_attributes()
    return (request, descriptors) if is_compatible else None


def wait_for_child(peer: socket.socket, child: int) -> int:
    """Return the command's exit code, forwarding the client's signals to it."""
    pidfd = syscalls.pidfd_open(child)
    watched = select.poll()
    watched.register(pidfd, select.POLLIN)
    watched.register(peer, select.POLLIN)
    while True:
        ready = {number for number, _ in watched.poll()}
        if pidfd in ready:
            _, status = os.waitpid(child, 0)
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else client.SIGNAL_EXIT_CODE_OFFSET - code
        received = peer.recv(1)
        os.kill(child, received[0] if received else signal.SIGTERM)
        if not received:
            watched.unregister(peer)


def _run_command(request: CommandRequest, descriptors: list[int]) -> None:
    """Take over the client's streams, directory and environment; run the command and exit."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for number, descriptor in enumerate(descriptors[:STDIO_COUNT]):
        os.dup2(descriptor, number)
    os.fchdir(descriptors[STDIO_COUNT])
    for descriptor in descriptors:
        os.close(descriptor)
    os.umask(request.umask)
    os.environb.clear()
    os.environb.update(request.environment)
    time.tzset()
    sys.argv = ["edgectl", *request.arguments]
    streams = map(_open_stream, range(STDIO_COUNT), "rww", request.streams, strict=False)
    sys.stdin, sys.stdout, sys.stderr = streams
    startup.run_command()


def _open_stream(number: int, mode: str, settings: str) -> TextIO:
    """Open a standard stream the way Python does at startup."""
    encoding, errors = settings.split()
    buffering = 1 if number == STDIO_COUNT - 1 or os.isatty(number) else -1  # 1: by line
    stream = open(number, mode, buffering, encoding, errors, closefd=False)  # noqa: SIM115
    return cast("TextIO", stream)


if __name__ == "__main__":
    main(sys.argv[1:])
