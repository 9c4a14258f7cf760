"""Holds the site's floating address, or stands by for it."""

import asyncio
import errno
from collections.abc import Callable
from contextlib import suppress
from math import inf

import msgspec

from edge.errors import EdgeError
from edge.services import firewalls, floating_address
from edge.services.floating_address import AddressStatus, State
from edge.util.async_events import wait_for_event
from node.failover.service import FailoverService
from node.failover.update_permits import GossipPublisher
from node.floating import claims, clients
from node.floating.claims import AddressClaim, Penalty
from node.floating.crash_loop import CrashLoopDetector
from node.floating.election import LIFETIME, Action, Election, ElectionInput
from node.floating.lan import Lan
from node.lazy_service import OptionalService
from node.network import peers
from node.network.manager import NetworkManager

RESTART_LIFETIME = 20
"""Seconds for which the address outlives a daemon that was asked to stop, at least."""
STARTUP_TIMEOUT = 20.0
"""Seconds after which a holder that has not loaded its nftables table hands the address over."""
STARTUP_POLL_INTERVAL = 0.25
PORT_GRACE_PERIOD = 3.0
"""Seconds for which a holder may lack a port, as it does while a function starts or stops."""
STEP_INTERVAL_MAX = 5.0
CLIENT_LIST_INTERVAL = 9.0
"""Seconds between listings of conntrack, each of which takes about 10 ms."""
FORBIDDEN_BY_UNIT = (errno.EPERM, errno.EACCES, errno.EAFNOSUPPORT)


class FloatingAddressService(OptionalService):
    """Runs the election on timers, so that it renews the address while the daemon still starts."""

    def __init__(
        self,
        failover: FailoverService,
        network: NetworkManager,
        create_lan: Callable[[Callable[[], None]], Lan] = Lan,
    ) -> None:
        self.status: AddressStatus | None = None
        loop = failover.failover_loop
        self.crashes = CrashLoopDetector(loop.store.run, loop.clock())
        self._failover = failover
        self._agent = failover.agent
        self._network = network
        self._lan = create_lan(self.wake)
        self._site = ""
        self._address = ""
        self._election = Election(me=self._agent.ledger.me)
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopped = False
        self._starting_since = inf
        self._lacks_ports_since = inf
        self._claim = GossipPublisher(failover.mesh, {claims.GOSSIP_KEY: b"the previous daemon's"})
        self._client_entries = GossipPublisher(failover.mesh)
        self._clients = clients.ClientList()
        self._view_with_holder = failover.mesh.view
        """A revoked holder leaves the current view, together with its list of clients."""
        self._list_due_at = 0.0
        """By the event loop's clock. Resets must not postpone the next listing."""
        self._reset_due = asyncio.Event()
        self._served_address = ""
        """The address that this device has held, until its conntrack entries are deleted."""
        failover.can_hand_over_address = lambda: self._election.can_hand_over

    def features(self) -> tuple[str, ...]:
        if self.status is None:
            return ()
        status = floating_address.encode_status(self.status)
        claim = self._election.claim
        if claim and claim.holds:
            return status, floating_address.encode_macs(claim.macs)
        return (status,)

    def wake(self) -> None:
        """Run one step of the election, and schedule the next."""
        if self._timer:
            self._timer.cancel()
        if self._is_stopped:
            return
        self._follow_settings()
        now = self._failover.failover_loop.clock()
        self.crashes.update(now)
        if self._address:
            delay = min(self._step(now), STEP_INTERVAL_MAX)
            self._timer = asyncio.get_running_loop().call_later(max(0.0, delay), self.wake)
        if self._election.is_held_by_neighbour:
            self._view_with_holder = self._failover.mesh.view
        if self._has_served_address_moved():
            self._reset_due.set()  # this device may shut down before the next listing
        claim = self._election.claim
        self._claim.publish({claims.GOSSIP_KEY: msgspec.msgpack.encode(claim) if claim else b""})
        self._report(self._election.status)
        self._update_dns()

    async def run(self) -> None:
        """List and reset the clients' connections, until cancelled."""
        try:
            while True:
                remaining = self._list_due_at - asyncio.get_running_loop().time()
                await wait_for_event(self._reset_due, remaining)
                try:
                    await self._update_connections()
                except (EdgeError, OSError) as error:
                    self._agent.emit_event("failed", "network", f"cannot reset clients: {error}")
        finally:
            self.wake()  # after a pause, another device may have the address
            self._is_stopped = True
            if self._lan.is_assigned:
                grace = self._failover.failover_loop.restart_grace
                with suppress(OSError):
                    self._lan.assign(max(RESTART_LIFETIME, grace))

    def _follow_settings(self) -> None:
        ledger = self._agent.ledger
        settings = (ledger.site_of(ledger.me), peers.floating_address(ledger))
        if settings != (self._site, self._address):
            self._site, self._address = settings
            self._lan.detach()
            self._election = Election(me=ledger.me)
            self._network.set_floating_address("")

    def _step(self, now: float) -> float:
        """Return the seconds until the next step."""
        try:
            inputs = self._observe(now)
            for action in self._election.step(inputs):
                self._perform(action)
        except OSError as error:
            state = State.NO_PERMISSION if error.errno in FORBIDDEN_BY_UNIT else State.FAILED
            self._election.resign(AddressStatus(self._address, state, str(error)))
            self._lan.detach()
            return STEP_INTERVAL_MAX
        if inputs.obstacle and inputs.obstacle.state == State.STARTING:
            return STARTUP_POLL_INTERVAL
        return self._election.due_at - now

    def _observe(self, now: float) -> ElectionInput:
        attachment = self._lan.attach(self._address)
        if self._election.status is None:
            self._election.holds = self._lan.is_assigned
            if self._lan.is_assigned:
                self._served_address = self._address
        state = self._find_obstacle()
        # Such a holder serves until it has a successor: its previous table may still forward, and
        # a broken tunnel may be the fault of its far end.
        is_tolerated = self._election.holds and state != State.REVOKED
        obstacle = AddressStatus(self._address, state) if state and not is_tolerated else None
        if self.crashes.is_suspended(now):
            obstacle = AddressStatus(self._address, State.FAILED, "edge-node keeps crashing")
        self._starting_since = min(self._starting_since, now) if state == State.STARTING else inf
        is_starting = 0 <= now - self._starting_since < STARTUP_TIMEOUT
        penalty = Penalty.LEAVING if state and not is_starting else self._penalty(now)
        activity = self._lan.read_activity()
        return ElectionInput(
            now=now,
            view=self._failover.mesh.view,
            candidacy=AddressClaim(
                self._address, attachment.macs, penalty=penalty, is_wireless=attachment.is_wireless
            ),
            is_assigned=self._lan.is_assigned,
            senders=activity.senders,
            probers=activity.probers,
            obstacle=attachment.obstacle or obstacle,
            side=self._failover.failover_loop.side,
        )

    def _find_obstacle(self) -> State | None:
        ledger = self._agent.ledger
        problems = {each.kind for each in self._agent.problems.current()}
        if ledger.is_revoked(ledger.me):
            return State.REVOKED
        if "nftables" in problems:
            return State.NO_NFTABLES
        if firewalls.blocks_forwarding(self._agent.facts.firewall):
            return State.FIREWALL
        if self._agent.sickness.lacks_tunnels:
            return State.NO_TUNNEL
        return None if self._network.is_loaded else State.STARTING

    def _penalty(self, now: float) -> Penalty:
        if self._failover.failover_loop.is_leaving or self._failover.is_rebooting:
            return Penalty.LEAVING
        if self.crashes.is_looping or self._agent.sickness.verdict.cause:
            return Penalty.LEAVING
        if self._agent.device_status().scheduling == "drained":
            return Penalty.DRAINED
        if not self._network.lacks_site_ports:
            self._lacks_ports_since = inf
            return Penalty.NONE
        self._lacks_ports_since = min(self._lacks_ports_since, now)
        is_brief = now - self._lacks_ports_since < PORT_GRACE_PERIOD
        return Penalty.NONE if is_brief and self._election.holds else Penalty.LACKS_PORTS

    def _perform(self, action: Action) -> None:
        match action:
            case "assign":
                self._lan.assign(LIFETIME)
            case "release":
                self._lan.release()
            case "probe":
                self._lan.probe()
            case "request":
                self._lan.request()
            case "poll-holder":
                for mac in self._election.holder_macs:
                    self._lan.request(mac)
            case "announce":
                self._lan.announce()
            case "reset-clients":
                self._reset_due.set()

    def _report(self, status: AddressStatus | None) -> None:
        if status == self.status:
            return
        self.status = status
        self._failover.report_due.set()
        if status and status.state != State.STARTING:
            text = f"{status.state} ({status.detail})" if status.detail else status.state
            self._agent.emit_event("address", status.address, text)

    def _update_dns(self) -> None:
        """Site DNS names the address once it has a holder, and keeps it through a failover."""
        election = self._election
        has_conflict = self.status is not None and self.status.state == State.CONFLICT
        if election.holds or election.is_held_by_neighbour:
            self._network.set_floating_address(self._address)
        elif has_conflict or not (election.claim or election.live_claims):
            self._network.set_floating_address("")

    def _has_served_address_moved(self) -> bool:
        """Return whether the served address has a new holder, or is no longer the site's."""
        has_moved = self._election.is_held_by_neighbour and not self._election.holds
        return bool(self._served_address) and (has_moved or self._served_address != self._address)

    async def _update_connections(self) -> None:
        is_reset_due = self._reset_due.is_set()
        self._reset_due.clear()
        if not is_reset_due:
            self._list_due_at = asyncio.get_running_loop().time() + CLIENT_LIST_INTERVAL
        address = self._address
        if self._has_served_address_moved():
            self._client_entries.publish(self._clients.update(()))
            await self._network.end_address_flows(self._served_address, was_holder=True)
            self._served_address = ""
        if not self._election.holds:
            return
        if not self._served_address:
            self._served_address = address
            await self._network.end_address_flows(address, was_holder=False)
        if is_reset_due:
            views = (self._view_with_holder, self._failover.mesh.view)
            listed = {each for view in views for each in clients.read_connections(view, address)}
            await self._network.reset_clients(list(listed))
        else:
            connections = await self._network.list_clients(address)
            self._client_entries.publish(self._clients.update(connections))
