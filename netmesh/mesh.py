"""Runs the membership state machine in its own thread, on one UDP socket.

A daemon that is blocked on a slow SD card must not look dead to its neighbours. So the
mesh replies from its own thread, and never waits for the daemon's I/O. All methods are
thread-safe. Callbacks run in the mesh thread; `send_by_broker` also in that of a sender.
"""

import os
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from random import Random, SystemRandom

from msgspec import Struct, field

from netmesh import wire
from netmesh.cipher import Cipher
from netmesh.membership import VIEW_CHANGED, DeliverMessage, LocalMember, Membership, MeshIoAction
from netmesh.transport import SendDatagram, SendViaMqttBroker
from netmesh.udp import open_udp_socket
from netmesh.view import Address, MeshView, SiteMemberList

DATAGRAMS_PER_TICK = 64
RECEIVE_TIME_MAX = 0.02
"""Seconds of reading datagrams before the replies are sent.

Beside a busy thread, each system call waits for the interpreter lock. On a slow core, probes then
arrive faster than they are read, so waiting for the last one would make this device look dead.
"""
RECEIVE_BUFFER_BYTES = 256 * 1024
VIEW_REFRESH_INTERVAL = 1.0  # seconds between snapshots when nothing changed
RESTART_DELAY = 1.0  # seconds before a crashed state machine restarts
QUEUED_REQUESTS_MAX = 4096
IPV4_MAPPED_PREFIX = "::ffff:"  # on a dual-stack socket

type MeshRequest = Callable[[Membership, float], list[MeshIoAction]]
MessageBatch = tuple[tuple[str, bytes], ...]
"""Received messages, as (sender's device id, body)."""


def seconds_since_boot() -> float:
    """Return seconds since boot, sleep included; never jumps with the wall clock."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class MeshCallbacks(Struct, frozen=True, kw_only=True):
    """Callbacks that the mesh thread calls; each must return quickly."""

    on_change: Callable[[], None] = lambda: None
    on_messages: Callable[[MessageBatch], None] = lambda _messages: None
    """Called with all messages that arrived together, so that the consumer wakes only once."""
    send_by_broker: Callable[[str, bytes], None] = lambda _device, _datagram: None
    on_error: Callable[[str], None] = lambda _text: None
    on_view: Callable[[], None] = lambda: None
    """Called with each new `Mesh.view`: at least every two seconds, even in a blocked daemon."""


class Mesh(Struct, kw_only=True):
    """One device's connection to its site's mesh."""

    device: str
    cipher: Cipher
    callbacks: MeshCallbacks
    address: Address = ("", 0)
    """The (host, port) to listen on; "" means all IPv4 and IPv6 addresses, and 0 any port."""
    rng: Random = field(default_factory=SystemRandom)
    view: MeshView = field(default_factory=lambda: MeshView(at=float("-inf")))
    """The newest snapshot of the site's devices, their liveness and their gossip."""
    refused: Mapping[str, int] = field(default_factory=dict)
    """Counts of rejected datagrams, by reason."""
    _requests: deque[MeshRequest] = field(default_factory=lambda: deque(maxlen=QUEUED_REQUESTS_MAX))
    _persistent: dict[str, MeshRequest] = field(default_factory=dict)
    """Requests to replay if the state machine crashes and restarts."""
    _socket: socket.socket | None = None
    _is_dual: bool = False
    """Whether the socket is dual-stack."""
    _wakeup_pipe: tuple[int, int] = (-1, -1)
    _thread: threading.Thread | None = None
    _sleeping_machine: Membership | None = None
    """The state machine while its thread waits; use it only with `_machine_lock`."""
    _machine_lock: threading.Lock = field(default_factory=threading.Lock)
    _is_stopping: bool = False
    _burst_length: int = 0
    """Datagrams read in a row with more waiting. A tick waits for those, which may be replies."""

    def start(self) -> None:
        """Open the socket and start the thread; raise OSError if the port is in use."""
        host, _ = self.address
        self._socket = open_udp_socket(self.address)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self._is_dual = not host and self._socket.family == socket.AF_INET6
        self.address = self._socket.getsockname()[:2]
        self._wakeup_pipe = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._thread = threading.Thread(target=self._run, name="mesh", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread and close the socket; no callback runs afterwards."""
        self._is_stopping = True
        self._wake()
        if self._thread is not None:
            self._thread.join()
            self._thread = None
        if self._socket is not None:
            self._socket.close()
            self._socket = None
            for descriptor in self._wakeup_pipe:
                os.close(descriptor)

    def set_roster(self, roster: SiteMemberList) -> None:
        """Set the site's members."""
        self._submit_persistent("roster", lambda machine, now: machine.set_roster(roster, now))

    def set_hub_connectivity(self, *, hub: bool, broker: bool) -> None:
        """Set whether the hub is reachable, and whether the broker is usable."""
        self._submit_persistent(
            "links",
            lambda machine, now: machine.set_hub_connectivity(hub=hub, broker=broker, now=now),
        )

    def announce(self, key: str, body: bytes) -> None:
        """Publish a gossip entry to all current and future members."""
        self._submit_persistent(f"/{key}", lambda machine, now: machine.announce(key, body, now))

    def withdraw(self, key: str) -> None:
        """Withdraw a gossip entry."""
        self._persistent.pop(f"/{key}", None)
        self._submit(lambda machine, now: machine.withdraw(key, now))

    def withdraw_deferred(self) -> None:
        """Withdraw the entries from before the restart that have not been announced again."""
        self._submit_persistent("deferred", lambda machine, now: machine.withdraw_deferred(now))

    def send_message(self, device: str, body: bytes) -> None:
        """Send one message of up to 600 bytes, best effort."""
        with self._machine_lock:  # waking the thread would cost more than the message
            machine = None if self._requests else self._sleeping_machine
            effects = machine.send_message(device, body, seconds_since_boot()) if machine else None
        if effects is None:
            self._submit(lambda machine, now: machine.send_message(device, body, now))
        else:
            self._perform(effects)

    def add_candidate_address(self, device: str, address: Address) -> None:
        """Add an unverified address to try for a member."""
        self._submit(lambda machine, now: machine.suggest_address(device, address, now))

    def receive_via_mqtt_broker(self, datagram: bytes) -> None:
        """Process a datagram that a member sent through the broker."""
        self._submit(lambda machine, now: machine.receive(datagram, None, now))

    def leave(self) -> None:
        """Announce to all members that this device is leaving."""
        self._submit_persistent("leave", lambda machine, now: machine.leave(now))

    def announce_restart(self, grace: int) -> None:
        """Announce that this daemon will soon be silent for up to ``grace`` seconds."""
        self._submit(lambda machine, now: machine.announce_restart(grace, now))

    def restart(self) -> None:
        """Announce a daemon restart, so that peers do not take the silence for a failure."""
        self._submit(lambda machine, now: machine.restart(now))

    def _submit_persistent(self, name: str, request: MeshRequest) -> None:
        self._persistent[name] = request
        self._submit(request)

    def _submit(self, request: MeshRequest) -> None:
        self._requests.append(request)
        self._wake()

    def _wake(self) -> None:
        with suppress(OSError):  # the pipe is full, so a wake-up is pending
            os.write(self._wakeup_pipe[1], b".")

    def _run(self) -> None:
        while not self._is_stopping:
            machine = self._new_machine()
            try:
                self._serve(machine)
            except Exception as error:  # noqa: BLE001 - the mesh must stay responsive
                self.callbacks.on_error(f"restarting the mesh after an error: {error!r}")
                time.sleep(RESTART_DELAY)

    def _new_machine(self) -> Membership:
        """Create a state machine, and replay the persistent requests into it."""
        # Wall-clock milliseconds, so that gossip after a restart is newer than before.
        me = LocalMember(device=self.device, sequence=int(time.time() * 1000))
        machine = Membership(me, self.cipher, self.rng, seconds_since_boot())
        self._requests.clear()
        self._requests.extend(request for _, request in sorted(self._persistent.items()))
        return machine

    def _serve(self, machine: Membership) -> None:
        waiting = select.poll()
        incoming = select.poll()
        viewed_at = float("-inf")
        pipe = self._wakeup_pipe[0]
        udp = self._open_socket.fileno()
        waiting.register(pipe, select.POLLIN)
        for item in (waiting, incoming):
            item.register(udp, select.POLLIN)
        deadline = machine.deadline
        while not self._is_stopping:
            # A tick usually comes in time to refresh the view, saving a wake-up.
            wake_at = min(deadline, viewed_at + 2 * VIEW_REFRESH_INTERVAL)
            timeout = max(0.0, wake_at - seconds_since_boot())
            self._sleeping_machine = machine
            ready = dict(waiting.poll(timeout * 1000))
            with self._machine_lock:
                self._sleeping_machine = None
            if pipe in ready:  # drain first, so no later wake-up is lost
                os.read(pipe, 4096)
            effects = self._run_requests(machine)
            if udp in ready:
                effects += self._receive_datagrams(machine, incoming)
            else:
                self._burst_length = 0
            now = seconds_since_boot()
            deadline = machine.deadline
            if deadline <= now and not self._burst_length:
                effects += machine.tick(now)
                deadline = machine.deadline
            is_changed = VIEW_CHANGED in effects
            if is_changed or now - viewed_at >= VIEW_REFRESH_INTERVAL:
                self.view = machine.view(now)
                viewed_at = now
                self.refused = dict(machine.transport.refused)
                self.callbacks.on_view()
            self._perform(effects)
            if is_changed:
                self.callbacks.on_change()
        self._perform(self._run_requests(machine))  # requests made before the stop

    @property
    def _open_socket(self) -> socket.socket:
        if self._socket is None:
            raise OSError("the mesh is closed")
        return self._socket

    def _send(self, effect: SendDatagram) -> None:
        host, port = effect.address
        if self._is_dual and ":" not in host:
            host = f"{IPV4_MAPPED_PREFIX}{host}"
        flags = socket.MSG_CONFIRM if effect.is_confirmed else 0
        try:
            self._open_socket.sendto(effect.datagram, flags, (host, port))
        except OSError, ValueError:  # no route, a full queue or a firewall: it is packet loss
            return

    def _run_requests(self, machine: Membership) -> list[MeshIoAction]:
        effects: list[MeshIoAction] = []
        while self._requests:
            effects += self._requests.popleft()(machine, seconds_since_boot())
        return effects

    def _receive_datagrams(self, machine: Membership, incoming: select.poll) -> list[MeshIoAction]:
        effects: list[MeshIoAction] = []
        reply_at = seconds_since_boot() + RECEIVE_TIME_MAX
        while True:
            try:
                datagram, source = self._open_socket.recvfrom(wire.DATAGRAM_BYTES_MAX + 1)
            except OSError:  # an ICMP error for an earlier datagram
                pass
            else:
                effects += machine.receive(datagram, _source_address(source), seconds_since_boot())
            has_more = incoming.poll(0)  # cheaper than catching BlockingIOError
            self._burst_length = (self._burst_length + 1) % DATAGRAMS_PER_TICK if has_more else 0
            if not self._burst_length or seconds_since_boot() >= reply_at:
                return effects

    def _perform(self, effects: list[MeshIoAction]) -> None:
        messages = []
        for effect in effects:
            if isinstance(effect, SendDatagram):
                self._send(effect)
            elif isinstance(effect, SendViaMqttBroker):
                self.callbacks.send_by_broker(effect.device, effect.datagram)
            elif isinstance(effect, DeliverMessage):
                messages.append((effect.device, effect.body))
        if messages:
            self.callbacks.on_messages(tuple(messages))


def _source_address(source: tuple[str, int, *tuple[int, ...]]) -> Address:
    """Return a datagram's source address, with IPv4-mapped addresses unmapped."""
    host, port = source[:2]
    return (host.removeprefix(IPV4_MAPPED_PREFIX) if "." in host else host, port)
