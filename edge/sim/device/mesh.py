"""The mesh thread of a simulated daemon: real gossip membership on a simulated network.

It responds immediately, even while the daemon waits for its disk, unless the daemon is
paused or starved of CPU. Datagrams that arrive meanwhile are queued.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from edge.sim.kernel import Kernel
from netmesh.cipher import ClearCipher
from netmesh.membership import Changed, Deliver, Effect, Me, Membership, Settings
from netmesh.post import Send, SendByBroker
from netmesh.view import Address, Roster, View

LOOK_EVERY = 1.0
"""Seconds after which an unchanged membership view is rebuilt, as in `netmesh.mesh`."""
NEVER = float("inf")
ROUNDING = 1e-6
"""Seconds of rounding error between the simulation's clock and a machine's."""
Request = Callable[[Membership, float], list[Effect]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Ears:
    """The callbacks through which the mesh reports changes and sends datagrams."""

    changed: Callable[[], None]
    mail: Callable[[str, bytes], None]
    send: Callable[[bytes, Address], None]
    send_by_broker: Callable[[str, bytes], None]


@dataclass(slots=True, kw_only=True)
class SimMesh:
    """The mesh interface that the failover loop uses, on the simulated network."""

    device: str
    kernel: Kernel
    rng: Random
    ears: Ears
    booted_at: float
    sequence: int
    frozen_until: float = 0.0
    is_ended: bool = False
    held: list[Request] | None = None
    """Calls that wait until the daemon's current writes are on disk."""
    machine: Membership = field(init=False)
    _view: View | None = None
    _armed: float = NEVER

    def __post_init__(self) -> None:
        self.machine = Membership(
            Me(device=self.device, sequence=self.sequence),
            Settings(),
            ClearCipher(self.device),
            self.rng,
            self.now,
        )

    @property
    def now(self) -> float:
        """Return the machine's CLOCK_BOOTTIME."""
        return self.kernel.now - self.booted_at

    @property
    def view(self) -> View:
        """Return the current membership view of the site."""
        if self._view is None or self.now - self._view.at >= LOOK_EVERY:
            self._view = self.machine.view(self.now)
        return self._view

    def set_roster(self, roster: Roster) -> None:
        """Set which devices belong to the site."""
        self._submit(lambda machine, now: machine.set_roster(roster, now))

    def set_links(self, *, is_up: bool) -> None:
        """Set whether the hub and the broker are reachable."""
        self._perform(
            lambda machine, now: machine.set_links(hub=is_up, broker=is_up, now=now)
        )

    def announce(self, key: str, body: bytes) -> None:
        """Gossip a value to all devices, including those that join later."""
        self._submit(lambda machine, now: machine.announce(key, body, now))

    def withdraw(self, key: str) -> None:
        """Withdraw an announcement."""
        self._submit(lambda machine, now: machine.withdraw(key, now))

    def tell(self, device: str, body: bytes) -> None:
        """Send one message, best effort."""
        self._submit(lambda machine, now: machine.tell(device, body, now))

    def leave(self) -> None:
        """Announce that this device is leaving."""
        self._submit(lambda machine, now: machine.leave(now))

    def hold(self) -> None:
        """Queue all calls until `run_deferred`."""
        self.held = self.held or []

    def release(self) -> None:
        waiting, self.held = self.held or [], None
        for each in waiting:
            self._perform(each)

    def receive(self, datagram: bytes, source: Address | None) -> None:
        """Handle a datagram from the network or the broker."""
        if self.is_ended:
            return
        if self.kernel.now < self.frozen_until:
            self._when_thawed(lambda: self.receive(datagram, source))
            return
        self.act(self.machine.receive(datagram, source, self.now))

    def _submit(self, request: Request) -> None:
        if self.held is not None:
            self.held.append(request)
        else:
            self._perform(request)

    def _perform(self, request: Request) -> None:
        if not self.is_ended:
            self.act(request(self.machine, self.now))

    def act(self, effects: list[Effect]) -> None:
        """Perform the effects that the membership state machine returned."""
        callbacks, is_changed = self.ears, False
        for effect in effects:
            if isinstance(effect, Send):
                callbacks.send(effect.datagram, effect.address)
            elif isinstance(effect, Deliver):
                callbacks.mail(effect.device, effect.body)
            elif isinstance(effect, Changed):
                is_changed = True
            elif isinstance(effect, SendByBroker):
                callbacks.send_by_broker(effect.device, effect.datagram)
        if is_changed:
            self._view = None
            callbacks.changed()
        self._arm()

    def _arm(self, deadline: float | None = None) -> None:
        if deadline is None:
            deadline = self.machine.deadline
        due = deadline + self.booted_at
        if due < self._armed:
            self._armed = due
            self.kernel.at(due, lambda: self._wake(due))

    def _wake(self, due: float) -> None:
        """Run the timer, unless it has been rescheduled since."""
        if self.is_ended or self._armed != due:
            return
        if self.kernel.now < self.frozen_until:
            self._when_thawed(lambda: self._wake(due))
            return
        self._armed = NEVER
        deadline = self.machine.deadline
        if deadline <= self.now + ROUNDING:
            self.act(self.machine.tick(max(self.now, deadline)))
        else:
            self._arm(deadline)

    def _when_thawed(self, action: Callable[[], None]) -> None:
        if self.frozen_until < NEVER:
            self.kernel.at(self.frozen_until, action)
