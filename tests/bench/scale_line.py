"""As much of MQTT 5 over TLS as a simulated device needs, at little cost.

Ten thousand of these share their cores with the hub that is measured. They wait, ping
and come back as `edge.mqtt.client` does, and believe whatever the broker sends.
"""

import asyncio
import socket
import ssl
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from random import Random

from edge.mqtt.connection import MqttSettings

# First bytes of packets: MQTT 5.0, section 2.1.
CONNECT, CONNACK, PUBLISH, PUBACK, SUBSCRIBE, PING = 0x10, 0x20, 0x30, 0x40, 0x82, 0xC0
KIND, AT_LEAST_ONCE = 0xF0, 0x02
CLEAN_WITH_RETAINED_WILL = b"\x2e"
NO_PROPERTIES = b"\0"
MORE = 0x80
RECORD = 16 * 1024  # bytes that TLS hands over at once
NUMBERS = 0xFFFF


class Line:
    """One device's connection; ``tally`` counts bytes of MQTT and open connections."""

    def __init__(
        self,
        settings: MqttSettings,
        tally: Counter[str],
        greet: Callable[[], None],
        hear: Callable[[str, bytes], None],
    ) -> None:
        self.is_up = False
        self._settings, self._tally = settings, tally
        self._greet, self._hear = greet, hear
        self._loop = asyncio.get_running_loop()
        self._socket: ssl.SSLSocket | None = None
        self._answered, self._ended = asyncio.Event(), asyncio.Event()
        self._in = self._out = b""
        self._number = 0
        self._timer: asyncio.TimerHandle | None = None

    async def run(self, rng: Random, turns: asyncio.Semaphore) -> None:
        """Be connected whenever that can be, until cancelled.

        Handshakes take ``turns``: thousands on one processor would all time out.
        """
        pause = self._settings.retry_first
        while True:
            try:
                with suppress(OSError):
                    async with turns:
                        await self._connect()
                    await self._ended.wait()
                pause = self._settings.retry_first if self.is_up else pause
            finally:
                self._close()
            await asyncio.sleep(pause * rng.uniform(0.5, 1.0))
            pause = min(pause * 2, self._settings.retry_last)

    def subscribe(self, topics: tuple[str, ...]) -> None:
        """Ask for topics, at least once."""
        wishes = b"".join(_sized(each.encode()) + b"\1" for each in topics)
        self._send(SUBSCRIBE, self._next() + NO_PROPERTIES + wishes)

    def publish(self, topic: str, payload: bytes, *, retain: bool = False) -> None:
        """Say something; without a connection it is lost."""
        if self.is_up:
            head = _sized(topic.encode()) + self._next() + NO_PROPERTIES
            self._send(PUBLISH | AT_LEAST_ONCE | retain, head + payload)

    async def _connect(self) -> None:
        settings = self._settings
        assert settings.tls is not None
        with socket.socket() as plain:
            plain.settimeout(0)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(settings.response_timeout):
                await self._loop.sock_connect(plain, (settings.host, settings.port))
            self._socket = settings.tls.wrap_socket(
                plain, server_hostname=settings.host, do_handshake_on_connect=False
            )
        self._ended.clear()
        self._answered.clear()
        self._after(settings.response_timeout, self._end)
        self._loop.add_reader(self._socket.fileno(), self._read, self._socket)
        self._send(CONNECT, _login(settings))  # the first write shakes hands
        await self._answered.wait()

    def _end(self) -> None:
        self._answered.set()
        self._ended.set()

    def _close(self) -> None:
        if self._socket is not None:
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
        if self._timer is not None:
            self._timer.cancel()
        self._tally["connected"] -= self.is_up
        self._socket, self._in, self._out, self.is_up = None, b"", b"", False

    def _after(self, seconds: float, act: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(seconds, act)

    def _ping(self) -> None:
        self._send(PING, b"")
        self._after(self._settings.keepalive, self._ping)

    def _next(self) -> bytes:
        self._number = self._number % NUMBERS + 1
        return self._number.to_bytes(2)

    def _send(self, first: int, body: bytes) -> None:
        packet = bytes((first,)) + _length(len(body)) + body
        self._tally["bytes"] += len(packet)
        self._out += packet
        self._flush()

    def _flush(self) -> None:
        """Write what waits; what cannot go now goes when the broker says something."""
        try:
            while self._out and self._socket is not None:
                self._out = self._out[self._socket.send(self._out) :]
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            return
        except OSError:
            self._end()

    def _read(self, opened: ssl.SSLSocket) -> None:
        try:
            data = opened.recv(RECORD)
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            self._flush()
            return
        except OSError:
            data = b""
        if not data:
            self._end()
        self._tally["bytes"] += len(data)
        self._in += data
        while span := _span(self._in, 1):
            first, body = self._in[0], self._in[span]
            self._in = self._in[span.stop :]
            self._take(first, body)

    def _take(self, first: int, body: bytes) -> None:
        if first == CONNACK and not body[1]:
            self.is_up = True
            self._answered.set()
            self._tally.update(("connected", "connections"))
            self._after(self._settings.keepalive, self._ping)
            self._greet()
        elif first & KIND == PUBLISH:
            at = 2 + int.from_bytes(body[:2])
            topic = body[2:at].decode()
            if first & AT_LEAST_ONCE:
                self._send(PUBACK, body[at : at + 2])
                at += 2
            properties = _span(body, at)
            assert properties is not None
            self._hear(topic, body[properties.stop :])


def _login(settings: MqttSettings) -> bytes:
    assert settings.will is not None
    parts = (
        _sized(b"MQTT") + b"\5" + CLEAN_WITH_RETAINED_WILL,
        settings.keepalive.to_bytes(2) + NO_PROPERTIES,
        _sized(settings.client_id.encode()) + NO_PROPERTIES,
        _sized(settings.will.topic.encode()) + _sized(settings.will.payload),
    )
    return b"".join(parts)


def _sized(data: bytes) -> bytes:
    return len(data).to_bytes(2) + data


def _length(number: int) -> bytes:
    rest, low = divmod(number, MORE)
    return bytes((low | MORE,)) + _length(rest) if rest else bytes((low,))


def _span(data: bytes, at: int) -> slice | None:
    """Return where that is whose length stands ``at``; None until all of it came."""
    length = 0
    for place, byte in enumerate(data[at : at + 4]):
        length += byte % MORE * MORE**place
        if byte < MORE:
            begin = at + place + 1
            return slice(begin, begin + length) if begin + length <= len(data) else None
    return None
