"""This device's part in the traffic of its site: says what runs here, opens tunnels."""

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
"""Tunnels use the UDP port above the mesh's."""


class Announcer(Protocol):
    """What of `netmesh.mesh` is used here."""

    @property
    def view(self) -> View:
        """Return the newest picture of the site."""

    def announce(self, key: str, body: bytes) -> None:
        """Tell everybody, and keep telling newcomers."""

    def withdraw(self, key: str) -> None:
        """End what was announced."""


class Surroundings:
    """Everybody else, as the containers here have to do with them."""

    def __init__(
        self,
        agent: Agent,
        mesh: Announcer,
        port: int,
        holder: Callable[[str], str],
        woken: Callable[[], None],
    ) -> None:
        """Say nothing yet; ``port`` is the mesh's, ``holder`` has a slot.

        ``woken`` is called when it is time for another look.
        """
        self._agent = agent
        self._mesh = mesh
        self._holder = holder
        identity = agent.device.identity
        key = identity.wireguard
        self._tunnel = Tunnel(identity.device, key, port + PORT_ABOVE)
        self._said: dict[str, bytes] = {}
        self._problem = ""
        self._known: tuple[int, frozenset[tuple[str, str]]] = (-1, frozenset())
        """Revision of the documents, and workloads, that the next two are of."""
        self._served: Mapping[tuple[str, str], Collection[Serve]] = {}
        self._by_devices: frozenset[tuple[str, str]] = frozenset()
        self._shared: Mapping[tuple[str, str], Collection[Port]] = {}
        self._http: Mapping[tuple[str, str], int] = {}
        self._called: frozenset[tuple[str, str]] = frozenset()
        """Functions here that anybody may call; for others no tunnel is made."""
        self._ways = doors.Ways()
        self._relay = Lookup(woken)

    async def look(self, wires: Wires) -> Wires:
        """Return the wires with the neighbours in it, and tell them of ours."""
        ledger, view = self._agent.ledger, self._mesh.view
        given = abroad.numbers(ledger.plan)
        number = given.get(ledger.me, 0)
        wires = self._serving(wires)
        self._announce(wires, is_known=bool(number))
        ways = self._ways
        is_called = wires.served or wires.ears or wires.shared
        has_calls = is_called or any(wires.reached.values())
        is_alone = len(given) == 1 and not ways.ends
        if not number or is_alone or not (has_calls or ways.elsewhere):
            return wires
        far = [replace(e, address=self._relay.address(e.address)) for e in ways.ends]
        links = (*abroad.links(ledger, given, view, ways.behind), *far)
        try:
            await asyncio.to_thread(self._tunnel.connect, number, links)
        except EdgeError as error:
            self._complain(str(error))
            return wires
        self._complain("")
        remotes = abroad.remotes(given, view, self._holder)
        taken: Collection[Port] = ()
        if wires.shared:
            taken = await asyncio.to_thread(facts.taken_ports, SOCKETS, ())
        names = abroad.lan_names(ledger, view)
        return replace(
            wires,
            number=number,
            remotes=remotes,
            shared=_free(wires.shared, taken),
            lan_names={} if any(each.host == DNS for each in taken) else names,
            elsewhere=ways.elsewhere,
            far=[f"{abroad.subnet(each.number)}1" for each in far],
            welcome=ways.welcome,
        )

    def subnets(self) -> Mapping[str, str]:
        """Return the names of neighbours by how addresses of their containers begin."""
        ledger = self._agent.ledger
        return {
            abroad.subnet(number).rstrip("."): ledger.members[device].member.name
            for device, number in abroad.numbers(ledger.plan).items()
            if device in ledger.members
        }

    def tunnels(self) -> list[dict[str, object]]:
        """Return how neighbours are reached, for people; call it from a thread."""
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

    def _serving(self, wires: Wires) -> Wires:
        """Return the wires with what containers and functions here answer on."""
        ledger = self._agent.ledger
        plugged = ((each.deployment, each.workload) for each in wires.plugs)
        here = frozenset[tuple[str, str]]((*plugged, *(e.own for e in wires.ears)))
        if self._known != (ledger.revision, here):
            self._known = (ledger.revision, here)
            self._learn(here)
        return replace(
            wires,
            served=self._served,
            ears=[each for each in wires.ears if each.own in self._called],
            http=self._http,
            by_devices=self._by_devices,
            shared=self._shared,
        )

    def _learn(self, here: frozenset[tuple[str, str]]) -> None:
        """Read what the documents mean for the workloads that are here."""
        deployments = self._agent.ledger.deployments
        served = {
            (each.deployment, each.workload): each.serves
            for each in policy.services(deployments)
            if (each.deployment, each.workload) in here
        }
        self._shared = abroad.shared(self._agent.ledger, self._agent.ledger.me)
        self._http = abroad.functions(deployments)
        entrances = abroad.entrances(served, self._shared, here)
        self._served = abroad.without_functions(entrances, self._http)
        self._called = frozenset(
            each
            for each in here & self._http.keys()
            if each in self._shared or policy.callers(deployments, *each)
        )
        by_devices = self._shared.keys() | policy.open_to_fleet(deployments)
        self._by_devices = frozenset(
            each
            for each in entrances
            if each in by_devices or self._is_called_by_devices(*each)
        )
        self._ways = doors.of(self._agent.ledger)

    def _is_called_by_devices(self, deployment: str, workload: str) -> bool:
        deployments = self._agent.ledger.deployments
        callers = policy.callers(deployments, deployment, workload)
        return any(
            (of, each.name) in callers and each.network == "host"
            for of, known in deployments.items()
            for each in known.workloads
        )

    def _announce(self, wires: Wires, *, is_known: bool) -> None:
        """Say which containers here take connections, when that changes.

        And which have taken some: neighbours let them answer until they end.
        """
        said = _said(wires, self._said) if is_known else {}
        for key in self._said.keys() - said.keys():
            self._mesh.withdraw(key)
        for key, body in said.items():
            if self._said.get(key) != body:
                self._mesh.announce(key, body)
        self._said = said

    def _complain(self, problem: str) -> None:
        if problem and problem != self._problem:
            self._agent.tell("weak", "network", problem)
        self._problem = problem


def _said(wires: Wires, before: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return what is announced of each replica that others may call."""
    running: dict[str, list[Plug]] = {}
    for each in wires.published:
        if each.address and (each.deployment, each.workload) in wires.served:
            running.setdefault(f"{abroad.MARK}{each.slot}", []).append(each)
    found = {}
    for key, copies in running.items():
        first = next((e.address for e in copies if e.name in wires.healthy), "")
        known = abroad.of_containers(before.get(key, b""))
        others = {
            each.address
            for each in copies
            if each.address != first and cable.place(each.address) in known
        }
        if first or others:
            found[key] = abroad.said(first, sorted(others)[: abroad.COPIES_MAX - 1])
    for ear in wires.ears:
        key = f"{abroad.MARK}{ear.slot}"
        found[key] = abroad.said_of_function(ear.port) + found.get(key, b"")
    return found


def _free(
    wanted: Mapping[tuple[str, str], Collection[Port]], taken: Collection[Port]
) -> Mapping[tuple[str, str], Collection[Port]]:
    """Return the ports that no program of this device listens on itself."""
    return {
        own: [port for port in several if not any(ports.clash(port, e) for e in taken)]
        for own, several in wanted.items()
    }
