"""Open a TCP and TLS connection from asyncio and hand out the plain socket.

asyncio's streams keep their socket to themselves, and `edge.mqtt.client` must give paho
one. Nothing blocks the event loop, each step has a deadline, and the caller's judge
sees the peer's certificate before a byte of ours is sent.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from threading import Thread
from typing import NamedTuple

from edge.errors import EdgeError, TrustError, Unreachable

# Data the peer's kernel does not confirm for so long means the path is gone; at 20 %
# loss TCP still gets through in well under ten seconds.
UNCONFIRMED_FOR = 30.0
MILLISECONDS = 1000

# Sees what `ssl.SSLSocket.getpeercert` returned; raises `TrustError`.
Judge = Callable[[Mapping[str, object]], None]
_Address = tuple[str, int] | tuple[str, int, int, int] | tuple[int, bytes]
_Found = tuple[socket.AddressFamily, _Address]


class Way(NamedTuple):
    """Where to connect: an address and a port."""

    host: str
    port: int
    mark: int = 0
    """What the kernel knows the connection by, 0 for nothing."""
    route: Callable[[str, int], tuple[str, int]] | None = None
    """Maps each resolved address to the one to connect to, or raises `TrustError`."""


class LimitedSocket:
    """A non-blocking socket that refuses to read more than ``read_max`` at once.

    paho asks for the whole rest of a packet in one call, so this is the place where
    a packet is too large, before any memory is given to it. ``failure`` keeps the
    system's words for the end of the connection, ``moved`` counts bytes both ways.
    """

    def __init__(self, inner: socket.socket, *, read_max: int) -> None:
        self._inner = inner
        self._read_max = read_max
        self.failure = ""
        self.moved = 0

    def recv(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes; raise `ConnectionError` for too large a wish."""
        if size > self._read_max:
            self.failure = f"a packet of {size} bytes, {self._read_max} are allowed"
            raise ConnectionError(self.failure)
        try:
            content = self._inner.recv(size)
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except OSError as error:
            self.failure = str(error)
            raise
        self.moved += len(content)
        return content

    def send(self, content: bytes | bytearray, /) -> int:
        """Send what fits; the same errors as a socket."""
        sent = self._inner.send(content)
        self.moved += sent
        return sent

    def pending(self) -> int:
        """Return how many bytes TLS has read ahead, unseen by ``select``."""
        return self._inner.pending() if isinstance(self._inner, ssl.SSLSocket) else 0

    def fileno(self) -> int:
        """Return the descriptor, -1 once closed."""
        return self._inner.fileno()

    def setblocking(self, flag: bool, /) -> None:
        """Stay as we are: asyncio needs the socket not to block."""

    def close(self) -> None:
        """Close the socket; closing twice is fine."""
        self._inner.close()


async def open_socket(
    host: str,
    at: "Way",
    *,
    tls: ssl.SSLContext | None,
    judge: Judge | None,
    within: float,
) -> socket.socket:
    """Return a connected, non-blocking socket with Nagle's algorithm off.

    ``at`` is where to connect, ``host`` who has to be at the other end: between them
    somebody may pass us on. Tries every address; each, and the name, gets ``within``
    seconds. Raises `Unreachable`, and `TrustError` when somebody answered who is not
    trusted.
    """
    place = f"{at.host}:{at.port}"
    last: EdgeError = Unreachable(f"cannot resolve {at.host}: no address")
    for family, address in await resolve(at, within):
        try:
            async with asyncio.timeout(within):
                plain = _marked(socket.socket(family, socket.SOCK_STREAM), at.mark)
                return await _open(plain, address, host, tls, judge)
        except TimeoutError:
            problem = f"cannot connect to {place}: no answer in {within:g} s"
            last = Unreachable(problem)
        except ssl.SSLCertVerificationError as error:
            problem = f"cannot trust {place}: {error.verify_message}"
            last = TrustError("certificate-chain", problem)
        except (OSError, ValueError) as error:
            last = Unreachable(f"cannot connect to {place}: {error}")
    raise last


def own_address(opened: socket.socket) -> str:
    """Return this machine's address on a connection, "" if that is no network's."""
    name = opened.getsockname()
    return str(name[0]) if isinstance(name, tuple) else ""


async def resolve(at: Way, within: float) -> list[_Found]:
    """Return the addresses to try; raise `TrustError` if ``at.route`` denies all."""
    resolved = await _resolve(at.host, at.port, within)
    if at.route is None:
        return resolved
    allowed: list[_Found] = []
    denials = []
    for family, address in resolved:
        original = (str(address[0]), at.port)
        try:
            routed = at.route(*original)
        except TrustError as error:
            denials.append(error)
            continue
        if routed == original:  # keeps the interface of an IPv6 address
            allowed.append((family, address))
        else:
            allowed += _look_up(*routed, socket.AI_NUMERICHOST)
    if denials and not allowed:
        raise denials[0]
    return allowed


async def _resolve(host: str, port: int, within: float) -> list[_Found]:
    try:  # an address needs no resolver and no thread
        return _look_up(host, port, socket.AI_NUMERICHOST)
    except (OSError, ValueError):
        try:
            async with asyncio.timeout(within):
                return await _ask_names(host, port)
        except TimeoutError as error:
            problem = f"cannot resolve {host}: the DNS server is silent"
            raise Unreachable(problem) from error
        except (OSError, ValueError) as error:
            raise Unreachable(f"cannot resolve {host}: {error}") from error


async def _ask_names(host: str, port: int) -> list[_Found]:
    """Ask in a thread of its own: a silent server holds asyncio's up, and their end.

    A daemon that is to restart would wait for it, and its leases run out meanwhile.
    """
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[list[_Found]] = loop.create_future()

    def ask() -> None:
        try:
            found = _look_up(host, port, 0)
        except (OSError, ValueError) as error:
            deliver = partial(answer.set_exception, error)
        else:
            deliver = partial(answer.set_result, found)
        with suppress(RuntimeError):  # the loop is closed: nobody waits any more
            loop.call_soon_threadsafe(lambda: answer.done() or deliver())

    Thread(target=ask, name="names", daemon=True).start()
    return await answer


def _look_up(host: str, port: int, flags: int) -> list[_Found]:
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    return [(family, address) for family, _, _, _, address in found]


def _marked(plain: socket.socket, mark: int) -> socket.socket:
    if mark:
        try:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        except OSError:
            plain.close()
            raise
    return plain


async def _open(
    plain: socket.socket,
    address: _Address,
    host: str,
    tls: ssl.SSLContext | None,
    judge: Judge | None,
) -> socket.socket:
    opened: socket.socket = plain
    try:
        plain.settimeout(0)  # never block: asyncio waits
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        limit = int(UNCONFIRMED_FOR * MILLISECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit)
        await asyncio.get_running_loop().sock_connect(plain, address)
        if tls is not None:
            opened = secured = tls.wrap_socket(
                plain, server_hostname=host, do_handshake_on_connect=False
            )
            await _shake_hands(secured)
            if judge is not None:
                judge(secured.getpeercert() or {})
    except BaseException:
        opened.close()
        plain.close()
        raise
    return opened


async def _shake_hands(secured: ssl.SSLSocket) -> None:
    loop = asyncio.get_running_loop()
    while True:
        try:
            secured.do_handshake()
        except ssl.SSLWantReadError:
            await readable(secured)
        except ssl.SSLWantWriteError:
            await _ready(secured, loop.add_writer, loop.remove_writer)
        else:
            return


async def readable(sock: socket.socket) -> None:
    """Return when a socket has something to be taken."""
    loop = asyncio.get_running_loop()
    await _ready(sock, loop.add_reader, loop.remove_reader)


async def _ready(
    sock: socket.socket,
    add: Callable[[int, Callable[[], None]], None],
    remove: Callable[[int], bool],
) -> None:
    ready = asyncio.Event()
    add(sock.fileno(), ready.set)
    try:
        await ready.wait()
    finally:
        remove(sock.fileno())
