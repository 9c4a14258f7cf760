"""The site's overlay network: announce local replicas and open tunnels to peers."""

import asyncio
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from edge.errors import EdgeError
from edge.model import Port, Serve
from edge.placement import ports
from edge.services import policy
from netmesh.view import View
from node.containers.network import cable
from node.containers.network.cable import Plug
from node.desired.agent import Agent
from node.device import facts
from node.network import abroad, doors
from node.network.naming.lookup import Lookup
from node.network.table import Wires
from node.network.tunnel import Tunnel

SOCKETS = Path("/proc/net")
DNS = 53
PORT_ABOVE = 1
"""Tunnels use the UDP port after the mesh port."""


class Announcer(Protocol):
    """The part of `netmesh.mesh` that the overlay uses."""

    @property
    def view(self) -> View:
        """Return the current membership view of the site."""

    def announce(self, key: str, body: bytes) -> None:
        """Gossip a value to all devices, including those that join later."""

    def withdraw(self, key: str) -> None:
        """Withdraw an announcement."""


class Surroundings:
    """Connects this device's containers to those on other devices and sites."""

    def __init__(
        self,
        agent: Agent,
        mesh: Announcer,
        port: int,
        holder: Callable[[str], str],
        woken: Callable[[], None],
    ) -> None:
        """``port`` is the mesh port; ``slot_owner`` maps a slot to its device.

        ``wake`` is called to request another refresh.
        """
        self._agent = agent
        self._mesh = mesh
        self._slot_owner = holder
        identity = agent.device.identity
        key = identity.wireguard
        self._tunnel = Tunnel(identity.device, key, port + PORT_ABOVE)
        self._announced: dict[str, bytes] = {}
        self._problem = ""
        self._cache_key: tuple[int, frozenset[tuple[str, str]]] = (-1, frozenset())
        """Ledger revision and local workloads for which the fields below are valid."""
        self._served: Mapping[tuple[str, str], Collection[Serve]] = {}
        self._open_to_devices: frozenset[tuple[str, str]] = frozenset()
        self._shared: Mapping[tuple[str, str], Collection[Port]] = {}
        self._http: Mapping[tuple[str, str], int] = {}
        self._callable_functions: frozenset[tuple[str, str]] = frozenset()
        """Local functions that have callers. Other functions need no tunnel."""
        self._routes = doors.Ways()
        self._relay = Lookup(woken)

    async def look(self, state: Wires) -> Wires:
        """Announce local replicas, update tunnels, and add peer data to ``state``."""
        ledger, view = self._agent.ledger, self._mesh.view
        numbers = abroad.numbers(ledger.plan)
        number = numbers.get(ledger.me, 0)
        state = self._add_local_ports(state)
        self._announce(state, is_known=bool(number))
        routes = self._routes
        is_called = state.served or state.ears or state.shared
        has_calls = is_called or any(state.reached.values())
        is_alone = len(numbers) == 1 and not routes.ends
        if not number or is_alone or not (has_calls or routes.elsewhere):
            return state
        remote_peers = [
            replace(e, address=self._relay.address(e.address)) for e in routes.ends
        ]
        links = (*abroad.links(ledger, numbers, view, routes.behind), *remote_peers)
        try:
            await asyncio.to_thread(self._tunnel.connect, number, links)
        except EdgeError as error:
            self._warn_once(str(error))
            return state
        self._warn_once("")
        remotes = abroad.remotes(numbers, view, self._slot_owner)
        taken: Collection[Port] = ()
        if state.shared:
            taken = await asyncio.to_thread(facts.taken_ports, SOCKETS, ())
        names = abroad.lan_names(ledger, view)
        return replace(
            state,
            number=number,
            remotes=remotes,
            shared=_free_ports(state.shared, taken),
            lan_names={} if any(each.host == DNS for each in taken) else names,
            elsewhere=routes.elsewhere,
            far=[f"{abroad.subnet(each.number)}1" for each in remote_peers],
            welcome=routes.welcome,
        )

    def subnets(self) -> Mapping[str, str]:
        """Return device names by subnet prefix, such as ``240.0.5``."""
        ledger = self._agent.ledger
        return {
            abroad.subnet(number).rstrip("."): ledger.members[device].member.name
            for device, number in abroad.numbers(ledger.plan).items()
            if device in ledger.members
        }

    def tunnels(self) -> list[dict[str, object]]:
        """Return the status of each tunnel, for display. It blocks: use a thread."""
        members, now = self._agent.ledger.members, self._agent.device.clock()
        return [
            {
                "node": members[each.device].member.name,
                "endpoint": each.endpoint,
                "heard_ago": max(0.0, round(now - each.at)) if each.at else None,
                "received": each.received,
                "sent": each.sent,
            }
            for each in self._tunnel.ends()
            if each.device in members
        ]

    def _add_local_ports(self, state: Wires) -> Wires:
        """Add the ports that local containers and functions serve to ``state``."""
        ledger = self._agent.ledger
        attached = ((each.deployment, each.workload) for each in state.plugs)
        local = frozenset[tuple[str, str]]((*attached, *(e.own for e in state.ears)))
        if self._cache_key != (ledger.revision, local):
            self._cache_key = (ledger.revision, local)
            self._update_cache(local)
        return replace(
            state,
            served=self._served,
            ears=[each for each in state.ears if each.own in self._callable_functions],
            http=self._http,
            by_devices=self._open_to_devices,
            shared=self._shared,
        )

    def _update_cache(self, local: frozenset[tuple[str, str]]) -> None:
        """Derive the ports and routes of the local workloads from the ledger."""
        deployments = self._agent.ledger.deployments
        served = {
            (each.deployment, each.workload): each.serves
            for each in policy.services(deployments)
            if (each.deployment, each.workload) in local
        }
        self._shared = abroad.shared(self._agent.ledger, self._agent.ledger.me)
        self._http = abroad.functions(deployments)
        inbound = abroad.entrances(served, self._shared, local)
        self._served = abroad.without_functions(inbound, self._http)
        self._callable_functions = frozenset(
            each
            for each in local & self._http.keys()
            if each in self._shared or policy.callers(deployments, *each)
        )
        by_devices = self._shared.keys() | policy.open_to_fleet(deployments)
        self._open_to_devices = frozenset(
            each
            for each in inbound
            if each in by_devices or self._is_called_by_devices(*each)
        )
        self._routes = doors.of(self._agent.ledger)

    def _is_called_by_devices(self, deployment: str, workload: str) -> bool:
        deployments = self._agent.ledger.deployments
        callers = policy.callers(deployments, deployment, workload)
        return any(
            (name, each.name) in callers and each.network == "host"
            for name, document in deployments.items()
            for each in document.workloads
        )

    def _announce(self, state: Wires, *, is_known: bool) -> None:
        """Gossip changes to the set of local containers that accept connections.

        Draining containers are included, so that peers keep their connections open.
        """
        announcements = _announcements(state, self._announced) if is_known else {}
        for key in self._announced.keys() - announcements.keys():
            self._mesh.withdraw(key)
        for key, body in announcements.items():
            if self._announced.get(key) != body:
                self._mesh.announce(key, body)
        self._announced = announcements

    def _warn_once(self, problem: str) -> None:
        if problem and problem != self._problem:
            self._agent.tell("weak", "network", problem)
        self._problem = problem


def _announcements(state: Wires, before: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the gossip entry of each local replica that peers may call."""
    running: dict[str, list[Plug]] = {}
    for each in state.published:
        if each.address and (each.deployment, each.workload) in state.served:
            running.setdefault(f"{abroad.MARK}{each.slot}", []).append(each)
    bodies = {}
    for key, copies in running.items():
        first = next((e.address for e in copies if e.name in state.healthy), "")
        announced = abroad.of_containers(before.get(key, b""))
        draining = {
            each.address
            for each in copies
            if each.address != first and cable.place(each.address) in announced
        }
        if first or draining:
            bodies[key] = abroad.said(first, sorted(draining)[: abroad.COPIES_MAX - 1])
    for listener in state.ears:
        key = f"{abroad.MARK}{listener.slot}"
        bodies[key] = abroad.said_of_function(listener.port) + bodies.get(key, b"")
    return bodies


def _free_ports(
    requested: Mapping[tuple[str, str], Collection[Port]], taken: Collection[Port]
) -> Mapping[tuple[str, str], Collection[Port]]:
    """Return the requested ports that no program on this device listens on."""
    return {
        key: [port for port in group if not any(ports.clash(port, e) for e in taken)]
        for key, group in requested.items()
    }
