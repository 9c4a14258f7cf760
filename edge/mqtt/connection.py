"""A single MQTT connection; the only module that imports paho.

paho only implements the protocol here: sockets come from `edge.mqtt.dial`, and the
event loop calls paho when they are readable or writable.

* An idle connection wakes the process once per keepalive, for a ping. Any other
  acknowledgement postpones the ping.
* Bad input from the broker at worst sets `ended`: parser errors, oversized packets
  (never read into memory), more messages than allowed, or QoS 2, which is never
  requested.
* Nothing is buffered. Waiting callers are notified when the connection ends, and a lost
  connection is never reused, so old and new packet ids cannot be confused.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace
from paho.mqtt import client as mqtt
from paho.mqtt.enums import CallbackAPIVersion, MQTTErrorCode
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

from edge.errors import WireError
from edge.mqtt import dial
from edge.mqtt.dial import CertificateCheck, DialTarget, ReadSizeLimitedSocket
from edge.mqtt.events import MQTT5_REQUIRED_MESSAGE, Disconnected, MqttMessage, PublishResult
from edge.util.debug_log import debug
from edge.web.proxy_setting import ProxySetting
lazy from edge.mqtt.filtered_socket import FilteredSocket

# Without an alias, a field's annotation would load the import.
type LazyFilteredSocket = FilteredSocket


SOCKET_READS_BEFORE_YIELD = 32  # packets read before yielding to other tasks
FLOOD_POLL_INTERVAL = 0.005  # seconds; a flood costs far less if it is read in batches
DISCONNECT_TIMEOUT = 1.0  # seconds to send the DISCONNECT packet
UNSENT_PACKETS_MAX = 1024  # packets paho may hold for a broker that does not read
PACKET_OVERHEAD = 64  # bytes: fixed header, lengths, packet id, properties
# Reason codes, MQTT 5.0 section 2.4: failures start at FAILURE.
FAILURE_REASON_CODE = 0x80
DISCONNECT_WITH_WILL = 0x04
UNSUPPORTED_VERSION_CODE = 0x84
INVALID_CLIENT_ID_CODE = 0x85
RECEIVE_MAXIMUM_MAX = 65_535
SEND_RETAINED, SKIP_RETAINED = 0, 2  # retain handling, MQTT 5.0 section 3.8.3.1
ACCESS_DENIED_CODES = frozenset({0x85, 0x86, 0x87, 0x8A, 0x8C, 0x98})
TLS_ALERT_ERROR_MARKER = "ALERT_"  # in OpenSSL's error when the peer rejects our certificate
CLOSED_BY_CLIENT = "closed by this client"
IDLE_MARGIN = 2.0  # seconds by which a silence must exceed the earlier ones to count as longer


class LastWill(Struct, frozen=True, kw_only=True):
    """The message that the broker publishes when this client disconnects."""

    topic: str
    payload: bytes
    retain: bool = True


class MqttLogin(Struct, frozen=True, kw_only=True):
    """A user name and password for a broker."""

    username: str
    password: bytes | None = None

    def __repr__(self) -> str:
        return f"MqttLogin(username={self.username!r})"


class MqttSettings(Struct, frozen=True, kw_only=True):
    """The broker address, credentials, limits and timeouts of an MQTT client.

    A hostile broker can make one client hold ``packet_max`` × ``queue_max`` bytes.
    """

    host: str
    """The broker's name or address, which its certificate must match."""
    port: int
    client_id: str
    through: tuple[str, int] | DialTarget | None = None
    """Address and port of a proxy to connect through; None for a direct connection."""
    addresses: tuple[tuple[str, int], ...] = ()
    """Hosts and ports that lead to the broker, tried in turn instead of ``host`` and ``port``."""
    tls: ssl.SSLContext | None = None
    """The TLS context (`edge.tls.client_context`); None means plain TCP."""
    login: MqttLogin | None = None
    check_certificate: CertificateCheck | None = None
    """Inspects the broker's certificate (`ssl.SSLSocket.getpeercert`) before any data
    is sent, and may raise `edge.errors.TrustError`. Use `edge.tls.check_validity` here,
    with this machine's clock and time floor."""
    will: LastWill | None = None
    keepalive: int = 60
    """Idle seconds before a ping (204 bytes with TLS).

    A hung broker is noticed after about twice that, a dead network path 30 s after the
    first lost byte.
    """
    clean_start: bool = True
    session_for: int = 0
    """Seconds for which the broker keeps subscriptions and queued messages after a disconnect."""
    receives_retained: bool = True
    """Whether a subscription begins with the retained messages (MQTT 5 retain handling 0, or 2)."""
    packet_max: int = 1024 * 1024
    """Largest packet sent or accepted, in bytes."""
    queue_max: int = 16
    """The most unacknowledged messages that the broker may send (MQTT 5 receive maximum)."""
    in_flight: int = 20
    """The most unacknowledged publishes; further callers wait. Mosquitto's limit is 20."""
    retry_first: float = 0.2
    retry_last: float = 5.0
    """The longest reconnect delay, in seconds.

    Jitter shortens each delay by up to half, so that a fleet does not reconnect all at once.
    """
    retry_refused: float = 60.0
    """The longest reconnect delay after the broker refused the connection, in seconds.

    Retrying then rarely helps, and each handshake costs 3 KB. `MqttClient.reload` retries at once.
    """
    response_timeout: float = 15.0
    """Seconds without progress after which the broker counts as unreachable, while
    connecting or waiting for an acknowledgement."""
    is_mqtt5: bool = True
    """False for MQTT 3.1.1, with a clean session and without the options of MQTT 5."""
    announces_packet_max: bool = True
    """Whether the broker is to discard larger messages. If not, `filter_socket` must."""
    filter_socket: Callable[[socket.socket], LazyFilteredSocket] | None = None
    """Wraps the socket of a subscriber that must withstand floods."""
    proxy: ProxySetting | None = None
    """The HTTP proxy to connect through. It is not used together with ``through``."""


class ReceivedPacket(Struct, frozen=True, kw_only=True):
    """A received message, with the packet id and QoS needed to acknowledge it."""

    message: MqttMessage
    packet: int
    qos: int


class MqttConnection:
    """An MQTT connection on a connected socket, which it takes ownership of.

    ``receive`` gets every message, and returns False if the broker exceeded its quota.
    ``ended`` is set exactly once; after that, paho's callbacks have no effect.
    """

    def __init__(
        self,
        settings: MqttSettings,
        sock: socket.socket,
        receive: Callable[[MqttConnection, ReceivedPacket], bool],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[Disconnected] = self._loop.create_future()
        self.refused_subscriptions = 0
        self.session_present = False
        self.waiting_messages = 0
        """The messages that the consumer has not taken. A filtered socket waits for it."""
        self.local_address = dial.local_address(sock)
        self._settings = settings
        self._receive = receive
        self._messages = 0
        self._is_answered = False
        self._received_at = self._loop.time()
        self._longest_silence = 0.0
        self._connack: asyncio.Future[bool | None] = self._loop.create_future()
        self._pending_acks: dict[int, asyncio.Future[int | None]] = {}
        self._slots = asyncio.Semaphore(settings.in_flight)
        self._packet_max = settings.packet_max
        self._timer: asyncio.TimerHandle | None = None
        self._filtered = settings.filter_socket(sock) if settings.filter_socket else None
        self._socket = self._filtered or ReadSizeLimitedSocket(sock, read_max=settings.packet_max)
        self._descriptor = sock.fileno()
        self._client = _Client(settings, self._socket)
        self._listen()

    async def connect(self) -> bool | None:
        """Send CONNECT; return whether the broker kept the session, None on failure."""
        settings = self._settings
        debug("mqtt", "CONNECT %s:%s as %s", settings.host, settings.port, settings.client_id)
        if not settings.is_mqtt5:
            self._client.connect(settings.host, settings.port, settings.keepalive)
            return await self._wait(self._connack)
        properties = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
        properties.SessionExpiryInterval = settings.session_for
        # Beyond this number, a broker queues only a few messages of a burst and drops the rest.
        properties.ReceiveMaximum = RECEIVE_MAXIMUM_MAX if self._filtered else settings.queue_max
        if settings.announces_packet_max:
            properties.MaximumPacketSize = settings.packet_max
        self._client.connect(
            settings.host,
            settings.port,
            settings.keepalive,
            clean_start=settings.clean_start,
            properties=properties,
        )
        return await self._wait(self._connack)

    async def publish(self, topic: str, payload: bytes, qos: int, *, retain: bool) -> PublishResult:
        """Publish and wait for the acknowledgement, within the in-flight limit."""
        size = len(topic.encode()) + len(payload) + PACKET_OVERHEAD
        if size > self._packet_max:
            return PublishResult.REFUSED
        async with self._slots:
            if self.ended.done():
                return PublishResult.OFFLINE
            try:
                sent = self._client.publish(topic, payload, qos, retain)
            except ValueError as error:
                raise WireError(f"cannot publish to {topic!r}: {error}") from error
            code = await self._wait_for_ack(sent.rc, sent.mid)
        debug("mqtt", "PUBLISH %s, %s bytes: reason code %s", topic, len(payload), code)
        if qos and code is not None:  # at QoS 0 the acknowledgement is generated locally
            self._postpone_ping()
        return _result(code)

    async def subscribe(self, topics: list[str], qos: int = 1) -> PublishResult:
        """Subscribe, and wait for the broker's acknowledgement."""
        if not topics or self.ended.done():
            return PublishResult.OFFLINE
        debug("mqtt", "SUBSCRIBE %s", " ".join(topics))
        handling = SEND_RETAINED if self._settings.receives_retained else SKIP_RETAINED
        filters = [(topic, SubscribeOptions(qos=qos, retainHandling=handling)) for topic in topics]
        plain = [(topic, qos) for topic in topics]
        try:
            code, packet = self._client.subscribe(filters if self._settings.is_mqtt5 else plain)
        except ValueError as error:
            raise WireError(f"cannot subscribe to {topics}: {error}") from error
        return _result(await self._wait_for_ack(code, packet or 0))

    async def unsubscribe(self, topic: str) -> PublishResult:
        """Remove a subscription from the session, and wait for the broker's acknowledgement."""
        if self.ended.done():
            return PublishResult.OFFLINE
        debug("mqtt", "UNSUBSCRIBE %s", topic)
        code, packet = self._client.unsubscribe(topic)
        return _result(await self._wait_for_ack(code, packet or 0))

    def acknowledge(self, received: ReceivedPacket) -> None:
        """Acknowledge a message that the consumer has processed."""
        if received.qos and not self.ended.done():
            self._perform(lambda: self._client.ack(received.packet, received.qos))

    def cancel_will(self) -> None:
        """Make `disconnect` discard the last will."""
        self._settings = replace(self._settings, will=None)

    async def disconnect(self) -> None:
        """Send a DISCONNECT that makes the broker publish the last will, and close the connection.

        The will is wanted even before a planned reconnect, because the client may never come back.
        """
        if self.ended.done():
            return
        code = DISCONNECT_WITH_WILL if self._settings.will else 0
        reason_code = ReasonCode(PacketTypes.DISCONNECT, identifier=code)
        self._perform(lambda: self._client.disconnect(reason_code))
        await asyncio.wait({self.ended}, timeout=DISCONNECT_TIMEOUT)
        self.close_and_wake_waiters(CLOSED_BY_CLIENT)

    def close_and_wake_waiters(self, reason: str, code: int = 0) -> None:
        """Close the socket and wake all waiters; only the first call has an effect."""
        if self.ended.done():
            return
        debug("mqtt", "disconnected: %s", reason)
        is_refusal = code in ACCESS_DENIED_CODES or TLS_ALERT_ERROR_MARKER in reason
        event = Disconnected(
            reason=reason,
            is_refusal=is_refusal,
            lacks_mqtt5=code == UNSUPPORTED_VERSION_CODE,
            is_unanswered=not (self._is_answered or is_refusal),
            is_client_id_refused=code == INVALID_CLIENT_ID_CODE,
            idle_for=0.0 if reason == CLOSED_BY_CLIENT else self._fatal_silence(),
        )
        self.ended.set_result(event)
        self._loop.remove_reader(self._descriptor)
        self._loop.remove_writer(self._descriptor)
        if self._timer is not None:
            self._timer.cancel()
        self._socket.close()
        if not self._connack.done():
            self._connack.set_result(None)
        for pending in self._pending_acks.values():
            if not pending.done():
                pending.set_result(None)

    def _record_activity(self) -> None:
        now = self._loop.time()
        self._longest_silence = max(self._longest_silence, now - self._received_at)
        self._received_at = now

    def _fatal_silence(self) -> float:
        """Return the connection's idle seconds, if a proxy's idle timeout may have ended it.

        The result is 0 if no proxy is used, or if this connection has survived an equally long idle
        period before.
        """
        if self._settings.proxy is None or not self._is_answered:
            return 0.0
        silence = min(self._loop.time() - self._received_at, self._settings.keepalive)
        return silence if silence > self._longest_silence + IDLE_MARGIN else 0.0

    def _listen(self) -> None:
        client = self._client
        client.on_connect = self._on_connect
        client.on_disconnect = self._on_disconnect
        client.on_message = self._on_message
        client.on_publish = self._on_publish
        client.on_subscribe = self._on_subscribe
        client.on_unsubscribe = self._on_unsubscribe
        client.on_socket_close = self._on_socket_close
        client.on_socket_register_write = self._start_writing
        client.on_socket_unregister_write = self._stop_writing
        self._loop.add_reader(self._descriptor, self._on_readable)

    async def _wait_for_ack(self, sent: MQTTErrorCode, packet: int) -> int | None:
        """Return a packet's reason code, or None if no acknowledgement will come."""
        if sent is not MQTTErrorCode.MQTT_ERR_SUCCESS:
            return None
        ack = self._pending_acks[packet] = self._loop.create_future()
        try:
            return await self._wait(ack)
        finally:
            self._pending_acks.pop(packet, None)

    async def _wait[ResultT](self, future: asyncio.Future[ResultT | None]) -> ResultT | None:
        """Wait for a result, and time out only if no data is being transferred.

        A large packet can take minutes on a slow connection.
        """
        while not future.done():
            moved = self._socket.bytes_moved
            await asyncio.wait({future}, timeout=self._settings.response_timeout)
            if not future.done() and moved == self._socket.bytes_moved:
                seconds = f"{self._settings.response_timeout:g} s"
                self.close_and_wake_waiters(f"cannot reach the broker: no response in {seconds}")
        return future.result()

    def _perform(self, step: Callable[[], object]) -> bool:
        """Run a paho operation; return whether the connection is still open."""
        try:
            step()
        except Exception as error:  # noqa: BLE001 - hostile bytes: paho raises anything
            self.close_and_wake_waiters(f"cannot understand the broker: {error!r}")
        if self._client.is_abused():
            self.close_and_wake_waiters("cannot use the broker: it sends unrequested packets")
        return not self.ended.done()

    def _read_filtered(self, sock: FilteredSocket) -> None:
        """Handle one batch, and schedule exactly one next call."""
        if self.ended.done():
            return
        self._loop.remove_reader(self._descriptor)
        if self.waiting_messages > SOCKET_READS_BEFORE_YIELD:
            self._loop.call_later(FLOOD_POLL_INTERVAL, self._read_filtered, sock)
            return
        has_more = sock.pending() or sock.fill(self._loop.time())
        for _ in range(SOCKET_READS_BEFORE_YIELD):
            if sock.pending() and not self._perform(self._client.loop_read):
                return
        if has_more or sock.pending():
            self._loop.call_soon(self._read_filtered, sock)
        elif sock.filter.is_limiting:
            self._loop.call_later(FLOOD_POLL_INTERVAL, self._read_filtered, sock)
        else:
            self._loop.add_reader(self._descriptor, self._read_filtered, sock)

    def _on_readable(self) -> None:
        if self._filtered:
            self._read_filtered(self._filtered)
            return
        # With a large queue, keep reading: a hub that takes reports one at a time wakes
        # all its loops for each. Count messages, not reads, because in one read paho
        # takes as many packets as there are unacknowledged publishes.
        has_room = self._settings.queue_max > 2 * SOCKET_READS_BEFORE_YIELD
        enough = self._messages + (SOCKET_READS_BEFORE_YIELD if has_room else 0)
        for remaining in reversed(range(SOCKET_READS_BEFORE_YIELD)):
            moved = self._socket.bytes_moved
            if not self._perform(self._client.loop_read):
                return
            if self._settings.proxy and moved != self._socket.bytes_moved:
                self._record_activity()
            continues = remaining and self._messages < enough and moved != self._socket.bytes_moved
            if not (continues or self._socket.pending()):
                return
        # TLS has buffered data for which the descriptor will not become readable.
        self._loop.call_soon(self._on_readable)

    def _on_tick(self) -> None:
        """Let paho send a keepalive ping, or detect that the previous ping timed out."""
        if self._perform(self._client.loop_misc):
            self._postpone_ping()

    def _postpone_ping(self) -> None:
        """Restart the keepalive timer."""
        if self._timer is not None:
            self._timer.cancel()
        if self._client.keepalive and not self.ended.done():
            self._timer = self._loop.call_later(self._client.keepalive, self._on_tick)

    def _on_connect(
        self,
        _: mqtt.Client,
        __: object,
        flags: mqtt.ConnectFlags,
        code: ReasonCode,
        properties: object,
    ) -> None:
        self._is_answered = True
        if code.is_failure or self._connack.done():
            reason = MQTT5_REQUIRED_MESSAGE if code.value == UNSUPPORTED_VERSION_CODE else code
            self.close_and_wake_waiters(f"cannot log in to the broker: {reason}", code.value)
            return
        broker_max = getattr(properties, "MaximumPacketSize", self._packet_max)
        self._packet_max = min(self._packet_max, broker_max)
        own_limit = self._settings.in_flight
        broker_limit = getattr(properties, "ReceiveMaximum", own_limit)  # paho ignores it
        self._slots = asyncio.Semaphore(max(1, min(own_limit, broker_limit)))
        self.session_present = bool(flags.session_present)
        self._connack.set_result(self.session_present)
        self._postpone_ping()

    def _on_disconnect(
        self, _: mqtt.Client, __: object, flags: mqtt.DisconnectFlags, code: ReasonCode, ___: object
    ) -> None:
        if flags.is_disconnect_packet_from_server:
            reason = f"the broker closed the connection: {str(code).lower()}"
        elif not code.value:
            reason = CLOSED_BY_CLIENT
        else:
            reason = ": ".join(filter(None, ("connection lost", self._socket.failure)))
        self.close_and_wake_waiters(reason, code.value)

    def _on_message(self, _: mqtt.Client, __: object, message: mqtt.MQTTMessage) -> None:
        self._messages += 1
        payload = bytes(message.payload)
        debug("mqtt", "received %s, %s bytes", message.topic, len(payload))
        content = MqttMessage(topic=message.topic, payload=payload, retain=bool(message.retain))
        received = ReceivedPacket(message=content, packet=message.mid, qos=message.qos)
        if not self._connack.done() or not self._receive(self, received):
            self.close_and_wake_waiters("cannot use the broker: it sends too many messages at once")

    def _on_publish(
        self, _: mqtt.Client, __: object, packet: int, code: ReasonCode, ___: object
    ) -> None:
        self._resolve_ack(packet, code.value)

    def _on_subscribe(
        self, _: mqtt.Client, __: object, packet: int, codes: list[ReasonCode], ___: object
    ) -> None:
        self.refused_subscriptions += sum(code.is_failure for code in codes)
        self._resolve_ack(packet, max((code.value for code in codes), default=0))

    def _on_unsubscribe(
        self, _: mqtt.Client, __: object, packet: int, codes: list[ReasonCode], ___: object
    ) -> None:
        self._resolve_ack(packet, max((code.value for code in codes), default=0))

    def _resolve_ack(self, packet: int, code: int) -> None:
        waiting = self._pending_acks.get(packet)
        if waiting is not None and not waiting.done():
            waiting.set_result(code)

    def _on_socket_close(self, _: mqtt.Client, __: object, ___: object) -> None:
        if not self.ended.done():  # afterwards the descriptor may belong to another socket
            self._loop.remove_reader(self._descriptor)
            self._loop.remove_writer(self._descriptor)

    def _start_writing(self, _: mqtt.Client, __: object, ___: object) -> None:
        if not self.ended.done():
            self._loop.add_writer(self._descriptor, self._perform, self._client.loop_write)

    def _stop_writing(self, _: mqtt.Client, __: object, ___: object) -> None:
        if not self.ended.done():
            self._loop.remove_writer(self._descriptor)


def _result(code: int | None) -> PublishResult:
    """Return the outcome for an acknowledgement's reason code; None means that none arrived."""
    if code is None:
        return PublishResult.OFFLINE
    return PublishResult.REFUSED if code >= FAILURE_REASON_CODE else PublishResult.ACCEPTED


class _Client(mqtt.Client):
    """A paho client on a socket that asyncio opened; paho's own connect would block."""

    def __init__(self, settings: MqttSettings, opened: ReadSizeLimitedSocket) -> None:
        super().__init__(
            CallbackAPIVersion.VERSION2,
            client_id=settings.client_id,
            protocol=mqtt.MQTTv5 if settings.is_mqtt5 else mqtt.MQTTv311,
            manual_ack=True,
            reconnect_on_failure=False,
        )
        self._opened = opened
        self.max_inflight_messages_set(settings.in_flight)
        self.max_queued_messages_set(2 * settings.in_flight)
        if login := settings.login:
            self.username_pw_set(login.username, login.password)  # type: ignore[arg-type]
        if will := settings.will:
            self.will_set(will.topic, will.payload, qos=1, retain=will.retain)

    def is_abused(self) -> bool:
        """Return whether the broker is making paho accumulate QoS 2 messages or unsent packets."""
        return bool(self._in_messages) or len(self._out_packet) > UNSENT_PACKETS_MAX

    def _create_socket(self) -> ReadSizeLimitedSocket:
        return self._opened
