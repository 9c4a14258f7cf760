"""The clients of the application. They run on this host and know only the floating address.

Each client stores rows, publishes messages, sends datagrams from a single socket, and listens on
a long-lived connection. That connection passes through nginx and the web service to a LISTEN
in PostgreSQL, and no hop has a keepalive or a timeout of less than two hours.
"""

import itertools
import math
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress

from paho.mqtt import client as mqtt

from tests.soak.application import MQTT_PORT, UDP_PORT
from tests.soak.fleet import Fleet
from tests.soak.observations import (
    DATAGRAMS,
    MESSAGES,
    ROWS,
    Attempt,
    Connection,
    Observations,
    ServerReport,
)
from tests.support.shop_example import ERRORS, ShopClient, write_certificate

INTERVAL = 0.7
"""Seconds between two requests of a client."""
TIMEOUT = 5.0
DATAGRAM_TIMEOUT = 1.0
"""A sender must not pause for long: its connection tracking entry would expire."""


class MqttSession:
    """A blocking MQTT client. Its methods raise `OSError`."""

    def __init__(self, address: str, timeout: float) -> None:
        self._timeout = timeout
        self._client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, reconnect_on_failure=False)
        self._client.connect_timeout = timeout
        self._client.connect(address, MQTT_PORT)
        self._client.socket().setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def store(self, key: str) -> None:
        """Publish a retained message, and wait until the broker has saved it.

        Mosquitto acknowledges first and saves before it reads on, hence the second round trip.
        """
        self._publish(f"orders/{key}", is_retained=True)
        self._publish("ping")

    def read_all(self) -> set[str]:
        """Return the keys of all retained messages."""
        topics = []
        self._client.on_message = lambda _client, _data, message: topics.append(message.topic)
        self._client.subscribe([("orders/#", 0), ("end", 0)])
        self._publish("end")
        self._wait(lambda: "end" in topics)
        return {topic.removeprefix("orders/") for topic in topics}

    def close(self) -> None:
        if connection := self._client.socket():
            connection.close()

    def _publish(self, topic: str, *, is_retained: bool = False) -> None:
        message = self._client.publish(topic, b"1", qos=1, retain=is_retained)
        if message.rc:
            raise ConnectionError(mqtt.error_string(message.rc))
        self._wait(message.is_published)

    def _wait(self, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + self._timeout
        while not is_done():
            if code := self._client.loop(0.5):
                raise ConnectionError(mqtt.error_string(code))
            if time.monotonic() > deadline:
                raise TimeoutError("the broker does not answer")


class Clients:
    """Runs the clients in threads, and records what they see."""

    def __init__(self, fleet: Fleet, seen: Observations) -> None:
        self.names = [f"c{number + 1}" for number in range(len(fleet.devices))]
        self._address = fleet.floating_address
        self._seen = seen
        self._timeout = TIMEOUT * fleet.slowdown
        self.certificate = write_certificate(fleet.folder / "soak.pem", self._address)
        self._shop = ShopClient(self._address, self.certificate, self._timeout)
        self._interval = INTERVAL * fleet.slowdown
        self._datagram_timeout = DATAGRAM_TIMEOUT * min(fleet.slowdown, 10)
        self._stopping = threading.Event()
        self._streams: dict[str, tuple[socket.socket, float]] = {}
        """Client → its long-lived connection, and when that was opened."""
        self._sessions: dict[str, MqttSession] = {}

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run all clients until the block ends."""
        threads = []
        for client in self.names:
            for work in (ROWS, MESSAGES, DATAGRAMS):
                self._seen.attempts[work, client] = []
            loops = (self._store_rows, self._publish, self._send_datagrams, self._listen)
            threads += [threading.Thread(target=f, args=(client,), daemon=True) for f in loops]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._stopping.set()
            self.drop_streams()
            for thread in threads:
                thread.join(2 * self._timeout)

    def drop_streams(self, opened_after: float = -math.inf) -> None:
        """End long-lived connections from the client's side."""
        for stream, opened_at in list(self._streams.values()):
            if opened_at > opened_after:
                with suppress(OSError):
                    socket.socket.shutdown(stream, socket.SHUT_RDWR)  # below TLS

    def youngest_stream_age(self) -> float:
        """Return the seconds since a client last opened its long-lived connection."""
        return time.monotonic() - max(opened_at for _, opened_at in list(self._streams.values()))

    def read_back(self, store: str) -> set[str]:
        """Return the keys of all rows or messages; raise one of `ERRORS` on failure."""
        if store == ROWS:
            return set(self._shop.list_sales())
        with closing(MqttSession(self._address, self._timeout)) as session:
            return session.read_all()

    def _repeat(self, work: str, client: str, request: Callable[[str], str]) -> None:
        for number in itertools.count():
            key, started_at, error, reply = f"{client}-{number}", time.monotonic(), "", ""
            try:
                reply = request(key)
            except ERRORS as failure:
                error = repr(failure)
            attempt = Attempt(started_at, time.monotonic(), key, error, reply)
            self._seen.attempts[work, client].append(attempt)
            if self._stopping.wait(started_at + self._interval - attempt.ended_at):
                return

    def _store_rows(self, client: str) -> None:
        self._repeat(ROWS, client, lambda key: self._shop.sell(key)["version"])

    def _publish(self, client: str) -> None:
        def store(key: str) -> str:
            if client not in self._sessions:
                self._sessions[client] = MqttSession(self._address, self._timeout)
            try:
                self._sessions[client].store(key)
            except OSError:
                self._sessions.pop(client).close()
                raise
            return ""

        self._repeat(MESSAGES, client, store)
        if client in self._sessions:
            self._sessions.pop(client).close()

    def _send_datagrams(self, client: str) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.settimeout(self._datagram_timeout)

            def send(key: str) -> str:
                sender.sendto(key.encode(), (self._address, UDP_PORT))
                while sender.recv(100) != key.encode():
                    continue  # a late answer to an earlier datagram
                return ""

            self._repeat(DATAGRAMS, client, send)

    def _listen(self, client: str) -> None:
        while not self._stopping.is_set():
            with suppress(OSError), self._shop.connect() as stream:
                self._streams[client] = (stream, time.monotonic())
                stream.sendall(b"GET /live HTTP/1.0\r\n\r\n")
                if stream.recv(4096).startswith(b"HTTP/1.1 200"):
                    self._follow(client, stream)
            self._stopping.wait(self._interval)

    def _follow(self, client: str, stream: socket.socket) -> None:
        connection = Connection(client, time.monotonic())
        self._seen.connections.append(connection)
        stream.settimeout(None)
        try:
            while not self._stopping.is_set() and stream.recv(4096):
                connection.last_data_at = time.monotonic()
        finally:
            connection.ended_at = time.monotonic()


@contextmanager
def collect_reports(address: str, seen: Observations) -> Iterator[int]:
    """Record the reports of app/supervise.sh; yield the port that receives them."""

    class Handler(socketserver.StreamRequestHandler):
        timeout = TIMEOUT

        def handle(self) -> None:
            with suppress(OSError):
                fields = self.rfile.readline().decode().split()
                if len(fields) == 4:
                    seen.reports.append(ServerReport(time.monotonic(), *fields))
                    self.wfile.write(b"ok\n")

    with socketserver.ThreadingTCPServer((address, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
