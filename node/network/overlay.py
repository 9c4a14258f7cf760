"""The site's overlay network: announce local replicas and open tunnels to peers."""

import asyncio
import os
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from edge.documents import Deployment
from edge.errors import EdgeError
from edge.model import Port, Serve
from edge.names import deployment_of, workload_of
from edge.placement import ports, slot_kinds
from edge.runs import dependencies
from edge.services import policy
from netmesh import addresses, netlink
from netmesh.mesh import seconds_since_boot
from netmesh.view import MeshView, Peer
from node.containers.network.veth import ContainerEndpoint
from node.desired.agent import Agent
from node.device import facts
from node.network import gateways, nft_table, peers, target_ports, wireguard
from node.network.dns.lookup import CachedDnsLookup
from node.network.nft_table import NetworkState
from node.network.peers import TunnelPeer
from node.network.tunnel_epochs import EPOCH_GOSSIP_KEY, TunnelEpochs
from node.network.wireguard import WireGuardInterface

PROC_NET = Path("/proc/net")
STARTUP_PERIOD = 30.0
"""Seconds to wait for the first gossip. The other daemons may be restarting as well."""
TUNNEL_PORT_OFFSET = 1
"""Offset of the WireGuard UDP port from the gossip (mesh) port."""


class OverlayMesh(Protocol):
    """The gossip operations that the overlay network needs from `netmesh.mesh`."""

    @property
    def view(self) -> MeshView:
        """Return the site's devices and their state, as known through gossip."""

    def announce(self, key: str, body: bytes) -> None:
        """Gossip a value to all devices, including those that join later."""

    def withdraw(self, key: str) -> None:
        """Stop gossiping the value that was announced under ``key``."""

    def withdraw_deferred(self) -> None:
        """Stop gossiping the previous daemon's values that were not announced again."""


class OverlayNetwork:
    """Connects this device's containers to those on other devices and sites."""

    def __init__(
        self,
        agent: Agent,
        mesh: OverlayMesh,
        port: int,
        slot_owner: Callable[[str], str],
        wake: Callable[[], None],
    ) -> None:
        """Set up the overlay network of this device.

        ``port`` is the gossip port. ``slot_owner`` maps a replica ID to the device that runs the
        replica. ``wake`` is called to request another refresh.
        """
        self._agent = agent
        self._mesh = mesh
        self._slot_owner = slot_owner
        self._last_numbers: dict[str, int] = {}
        self._last_owners: dict[str, str] = {}
        """Replica ID → its last owner, for as long as a neighbour announces the replica."""
        identity = agent.device.identity
        self.tunnel_port = port + TUNNEL_PORT_OFFSET
        self._tunnel = WireGuardInterface(identity.device, identity.wireguard, self.tunnel_port)
        self.lacks_site_ports = False
        """Whether a site-wide port is in use here, or is restricted to other devices."""
        self.needs_forwarding = False
        """Whether containers or tunnels depend on IP forwarding."""
        self._is_connected = False
        """Whether the tunnels are needed, and configured."""
        self._announced: dict[str, bytes] | None = None
        self._started_at = seconds_since_boot()
        self._has_all_remotes = False
        self._epochs = TunnelEpochs()
        self._is_restart = self._tunnel.exists
        self._problem = ""
        self._cache_key: tuple[int, frozenset[tuple[str, str]]] = (-1, frozenset())
        """The config version and local workloads for which the cached ports were computed."""
        self._deployments: Mapping[str, Deployment] = {}
        self._served: Mapping[tuple[str, str], Collection[Serve]] = {}
        self._on_network: frozenset[tuple[str, str]] = frozenset()
        self._open_to_devices: frozenset[tuple[str, str]] = frozenset()
        self._shared: Mapping[tuple[str, str], Collection[Port]] = {}
        self._site_wide_count = 0
        self._http: Mapping[tuple[str, str], int] = {}
        self._callable_functions: frozenset[tuple[str, str]] = frozenset()
        """The local serverless functions that have callers, and therefore need a tunnel."""
        self._routes = gateways.GatewayRoutes()
        self._relay = CachedDnsLookup(wake)

    @property
    def is_starting(self) -> bool:
        """Return whether the first gossip from the other devices may still be on its way."""
        return seconds_since_boot() - self._started_at < STARTUP_PERIOD

    def withdraw_old_announcements(self) -> None:
        """Withdraw the previous daemon's replicas, if this daemon cannot route any traffic."""
        self._mesh.withdraw_deferred()

    async def refresh(
        self,
        state: NetworkState,
        process_keys: Mapping[str, str],
        deployments: Mapping[str, Deployment],
    ) -> NetworkState:
        """Gossip local replica addresses, update tunnels, and add peers to ``state``.

        ``process_keys`` maps the address of each running container to its process key.
        """
        ledger = self._agent.ledger
        view = self._mesh.view
        numbers = self._subnet_numbers()
        number = numbers.get(ledger.me, 0)
        state = self._add_local_ports(state, deployments)
        self._announce(state, process_keys, is_known=bool(number))
        routes = self._routes
        is_restricted = len(self._shared) < self._site_wide_count
        is_called = state.served or state.function_ports or state.site_ports
        has_calls = is_called or any(state.allowed.values())
        is_alone = len(numbers) == 1 and not routes.peers
        if not number or is_alone or not (has_calls or routes.remote_services):
            self._is_connected = False
            self.lacks_site_ports = is_restricted
            self._check_forwarding(is_needed=bool(process_keys))
            return state
        remote_peers = [replace(e, address=self._relay.address(e.address)) for e in routes.peers]
        links = (*peers.tunnel_peers(ledger, numbers, view, routes.routed_services), *remote_peers)
        try:
            await self._connect_tunnels(number, links)
        except EdgeError as error:
            self._is_connected = False
            self._report_problem(str(error), "services on other devices", "WireGuard")
            return state
        self._is_connected = True
        self._check_forwarding(is_needed=True)
        view = self._mesh.view  # the owners are read now, so the gossip must not be older
        remotes = peers.remote_replicas(numbers, view, self._serving_device)
        announced = {each.slot for each in remotes}
        self._last_owners = {k: v for k, v in self._last_owners.items() if k in announced}
        self._has_all_remotes |= peers.has_heard_from_all(view, view.at - self._started_at)
        taken: Collection[Port] = ()
        if state.site_ports:
            taken = await asyncio.to_thread(facts.ports_in_use, PROC_NET, ())
        free = _free_ports(state.site_ports, taken)
        self.lacks_site_ports = is_restricted or has_blocked_site_port(state, taken)
        return replace(
            state,
            number=number,
            remotes=remotes,
            process_ids=peers.remote_process_ids(numbers, view),
            remote_targets=target_ports.remote_targets(numbers, view),
            has_all_remotes=self._has_all_remotes,
            site_ports=free,
            remote_services=routes.remote_services,
            remote_gateways=[peers.device_address(each.number) for each in remote_peers],
            allowed_inbound=routes.allowed_inbound,
        )

    def _subnet_numbers(self) -> dict[str, int]:
        """Return the devices' subnet numbers, which the hub withdraws with a site's last service.

        The previous numbers stay while containers stop in order, because those still use them.
        """
        ledger = self._agent.ledger
        observed = self._agent.observed
        numbers = peers.device_subnet_numbers(ledger.plan)
        running = (observed.revisions.get(e.id) for e in observed.containers if e.is_alive)
        outdated = (e for e in running if e and e != ledger.site_revisions.get(e.name))
        if not numbers and any(dependencies.has_needs(each.workloads) for each in outdated):
            members = {each.device for each in ledger.plan_members}
            numbers = {k: v for k, v in self._last_numbers.items() if k in members}
        self._last_numbers = numbers
        return numbers

    def _serving_device(self, slot: str) -> str:
        """Return a replica's owner. Once its workload is stopped or deleted, that is the last one.

        The replica still serves its dependants then, until they have stopped.
        """
        if owner := self._slot_owner(slot):
            self._last_owners[slot] = owner
            return owner
        workload = policy.find_workload(
            self._agent.ledger.site_revisions, f"{deployment_of(slot)}/{workload_of(slot)}"
        )
        is_active = workload is not None and slot_kinds.is_active(workload)
        return "" if is_active else self._last_owners.get(slot, "")

    async def _connect_tunnels(self, number: int, links: tuple[TunnelPeer, ...]) -> None:
        """Configure the tunnels, and reset those to peers whose clock may have gone back."""
        now = self._agent.device.clock()
        has_interface = self._tunnel.exists
        if self._epochs.needs_new_epoch(now - seconds_since_boot(), has_interface=has_interface):
            self._mesh.announce(EPOCH_GOSSIP_KEY, os.urandom(8))
        await asyncio.to_thread(self._tunnel.connect, number, links)
        changes = self._epochs.take_changes(self._mesh.view)
        if not (changes and has_interface):
            return
        outdated = []
        for peer in await asyncio.to_thread(self._tunnel.peer_stats):
            if peer.device in changes and peer.received:
                # The previous daemon has probably handled the epochs that a new one finds.
                was_handled = changes[peer.device] and self.is_starting and self._is_restart
                if not was_handled or now - peer.last_handshake > wireguard.SESSION_LIFETIME:
                    outdated.append(peer.device)
        if outdated:
            await asyncio.to_thread(self._tunnel.reset_peers, outdated)

    def indirect_peers(self) -> list[Peer]:
        """Return the online peers to which there is no direct path."""
        return [each for each in self._mesh.view.peers.values() if each.is_indirect]

    def probe_addresses(self) -> tuple[str, tuple[str, ...]]:
        """Return this device's overlay address, and those of peers of which one must answer."""
        ledger = self._agent.ledger
        numbers = peers.device_subnet_numbers(ledger.plan)
        if not self._is_connected or ledger.me not in numbers:
            return "", ()
        source = peers.device_address(numbers[ledger.me])
        return source, peers.tunnel_probe_targets(numbers, self._mesh.view)

    def tunnel_addresses(self) -> dict[str, tuple[str, ...]]:
        """Return the addresses for testing each WireGuard tunnel in use, by the far end's name.

        In each tuple, the first address is this device's. The test passes if any other one answers.
        """
        source, _ = self.probe_addresses()
        numbers = peers.device_subnet_numbers(self._agent.ledger.plan)
        return gateways.tunnel_addresses(self._agent.ledger) | {
            each.name: (source, peers.device_address(numbers[each.device]))
            for each in self._mesh.view.peers.values()
            if source and each.state == "alive" and each.device in numbers
        }

    def lan_dns_records(self, floating: str) -> peers.LanDnsRecords | None:
        """Return the DNS records for the LAN, or None if site DNS is off."""
        return peers.lan_dns_records(
            self._agent.ledger, self._deployments, self._mesh.view, _own_addresses, floating
        )

    def device_subnets(self) -> Mapping[str, str]:
        """Return device names by subnet prefix, such as ``240.0.5``."""
        ledger = self._agent.ledger
        return {
            peers.subnet_prefix(number).rstrip("."): ledger.members[device].member.name
            for device, number in peers.device_subnet_numbers(ledger.plan).items()
            if device in ledger.members
        }

    def tunnel_status(self) -> list[dict[str, object]]:
        """Return the status of each tunnel, for display. It blocks: use a thread."""
        members = self._agent.ledger.members
        now = self._agent.device.clock()
        return [
            {
                "node": members[each.device].member.name,
                "endpoint": each.endpoint,
                "heard_ago": max(0.0, round(now - at)) if (at := each.last_handshake) else None,
                "received": each.received,
                "sent": each.sent,
            }
            for each in self._tunnel.peer_stats()
            if each.device in members
        ]

    def _add_local_ports(
        self, state: NetworkState, deployments: Mapping[str, Deployment]
    ) -> NetworkState:
        """Add the ports of local containers and serverless functions to ``state``."""
        ledger = self._agent.ledger
        attached = (each.workload_key for each in state.endpoints)
        functions = (each.workload_key for each in state.function_ports)
        local = frozenset((*attached, *functions))
        if self._cache_key != (ledger.revision, local) or deployments != self._deployments:
            self._deployments = deployments
            self._cache_key = (ledger.revision, local)
            self._update_cache(local)
        listeners = [e for e in state.function_ports if e.workload_key in self._callable_functions]
        return replace(
            state,
            served=self._served,
            on_network=self._on_network,
            function_ports=listeners,
            http_ports=self._http,
            open_to_devices=self._open_to_devices,
            site_ports=self._shared,
        )

    def _update_cache(self, local: frozenset[tuple[str, str]]) -> None:
        """Recompute the local workloads' ports and routes from the current deployments."""
        deployments = self._deployments
        services = {
            (each.deployment, each.workload): each
            for each in policy.list_services(deployments)
            if (each.deployment, each.workload) in local
        }
        served = {key: each.serves for key, each in services.items()}
        self._on_network = frozenset(key for key, each in services.items() if each.is_on_network)
        self._shared = peers.site_wide_ports(self._agent.ledger, self._agent.ledger.me, deployments)
        workloads = (workload for each in deployments.values() for workload in each.workloads)
        self._site_wide_count = sum(each.publish == "site" for each in workloads)
        self._http = peers.serverless_function_ports(deployments)
        inbound = peers.inbound_ports(served, self._shared, local)
        declared = peers.without_serverless_ports(inbound, self._http)
        self._served = {**dict.fromkeys(self._on_network, ()), **declared}
        self._callable_functions = frozenset(
            each
            for each in local & self._http.keys()
            if each in self._shared or policy.allowed_callers(deployments, *each)
        )
        by_devices = self._shared.keys() | policy.fleet_wide_services(deployments)
        self._open_to_devices = frozenset(
            each for each in inbound if each in by_devices or self._is_called_by_devices(*each)
        )
        self._routes = gateways.gateway_routes(self._agent.ledger, deployments)

    def _is_called_by_devices(self, deployment: str, workload: str) -> bool:
        deployments = self._deployments
        callers = policy.allowed_callers(deployments, deployment, workload)
        workloads = ((name, w) for name, each in deployments.items() for w in each.workloads)
        return any((name, w.name) in callers and w.network == "host" for name, w in workloads)

    def _announce(
        self, state: NetworkState, process_keys: Mapping[str, str], *, is_known: bool
    ) -> None:
        """Gossip changes to the set of local containers that accept connections.

        Draining containers are included, so that peers keep their connections open.
        """
        announcements = dict[str, bytes]()
        before = self._announced or {}
        if is_known:  # process IDs first, so that peers reset no connection to a new process
            called = [e for e in state.published if e.workload_key in state.served]
            keys = {e.address: process_keys[e.address] for e in called if e.address in process_keys}
            announcements = peers.encode_process_ids(keys)
            targets = nft_table.local_targets(state)
            announcements |= target_ports.encode_targets(targets, (e.address for e in called))
            announcements |= replica_announcements(state)
        for key in before.keys() - announcements.keys():
            self._mesh.withdraw(key)
        for key, body in announcements.items():
            if before.get(key) != body:
                self._mesh.announce(key, body)
        if self._announced is None:
            self._mesh.withdraw_deferred()
        self._announced = announcements

    def _check_forwarding(self, *, is_needed: bool) -> None:
        self.needs_forwarding = is_needed
        problem = wireguard.enable_forwarding() if is_needed else ""
        self._report_problem(problem, "published ports and services", "IP forwarding")

    def _report_problem(self, problem: str, unreachable: str, broken: str) -> None:
        if problem and problem != self._problem:
            self._agent.emit_event("weak", "network", problem)
        self._problem = problem
        if problem:
            summary = f"{unreachable} are unreachable: {problem}"
            advice = f"repair {broken} on {self._agent.device.name}"
            self._agent.problems.report("wireguard", summary, advice)
        else:
            self._agent.problems.resolve("wireguard")


def replica_announcements(state: NetworkState) -> dict[str, bytes]:
    """Return the gossip entry of each local replica that peers may call, healthy or not."""
    running: dict[str, list[ContainerEndpoint]] = {}
    for endpoint in state.published:
        if endpoint.address and endpoint.workload_key in state.served:
            key = f"{peers.ENDPOINT_GOSSIP_PREFIX}{endpoint.slot}"
            running.setdefault(key, []).append(endpoint)
    bodies = {}
    for key, copies in running.items():
        first = next((e.address for e in copies if e.name in state.healthy), "")
        others = sorted({each.address for each in copies} - {first})
        bodies[key] = peers.encode_endpoints(first, others[: peers.MAX_REPLICA_ENDPOINTS - 1])
    for listener in state.function_ports:
        key = f"{peers.ENDPOINT_GOSSIP_PREFIX}{listener.slot}"
        bodies[key] = peers.encode_serverless_port(listener.port) + bodies.get(key, b"")
    return bodies


def _own_addresses() -> tuple[str, ...]:
    return addresses.addresses_by_preference(netlink.read_network_state())


def has_blocked_site_port(state: NetworkState, taken: Collection[Port]) -> bool:
    """Return whether a site-wide port is in use, other than by the daemon for a function."""
    own = {(port.host, port.protocol) for each in state.function_ports for port in each.host_ports}
    foreign = [port for port in taken if (port.host, port.protocol) not in own]
    return any(ports.any_conflict(group, foreign) for group in state.site_ports.values())


def _free_ports(
    requested: Mapping[tuple[str, str], Collection[Port]], taken: Collection[Port]
) -> Mapping[tuple[str, str], Collection[Port]]:
    """Return the requested ports that no program on this device listens on."""
    return {
        key: [port for port in group if not any(ports.ports_conflict(port, e) for e in taken)]
        for key, group in requested.items()
    }
