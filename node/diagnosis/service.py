"""Probes this device's link after a symptom, and reports its own and its neighbours' findings."""

import asyncio
from collections.abc import Callable

import msgspec

from netmesh import netlink
from netmesh.mesh import Mesh
from node.desired.agent import Agent
from node.diagnosis import findings, probes
from node.diagnosis.findings import LanFaults
from node.failover.update_permits import GossipPublisher
from node.lazy_service import OptionalService
from node.network.link_checks import LAN_FAULTS_GOSSIP_KEY

ROUND_INTERVAL = 60.0
"""Seconds between rounds of probes, while a symptom or a finding lasts."""
NEIGHBOURS_MAX = 3
ARP_PROBES = 3
ARP_PROBES_TO_CLEAR = 20
"""Unanswered probes that end a finding. Packet loss must not end it."""


class LanDiagnosisService(OptionalService):
    """Probes the LAN for faults and reports them. No failover decision uses its findings."""

    def __init__(self, agent: Agent, mesh: Mesh, has_symptom: Callable[[], bool]) -> None:
        self._agent = agent
        self._mesh = mesh
        self._has_symptom = has_symptom
        self._gossip = GossipPublisher(mesh)
        self._faults = LanFaults()
        self._reported_kinds: set[str] = set()
        self._probe_due = asyncio.Event()

    def wake(self) -> None:
        if self._has_symptom():
            self._probe_due.set()
        problems = findings.list_problems(self._agent.device.name, self._faults, self._mesh.view)
        kinds = {each.kind for each in problems}
        for kind in self._reported_kinds - kinds:
            self._agent.problems.resolve(kind)
        for problem in problems:
            self._agent.problems.report(problem.kind, problem.summary, problem.advice)
        self._reported_kinds = kinds

    async def run(self) -> None:
        while True:
            await self._probe_due.wait()
            self._probe_due.clear()
            try:
                self._faults = await self._probe()
            except OSError:  # an interface is gone, or an old unit forbids packet sockets
                self._faults = LanFaults()
            body = b""
            if self._faults != LanFaults():
                body = msgspec.msgpack.encode(self._faults)
                self._probe_due.set()
            self._gossip.publish({LAN_FAULTS_GOSSIP_KEY: body})
            self.wake()
            await asyncio.sleep(ROUND_INTERVAL)

    async def _probe(self) -> LanFaults:
        state = netlink.read_network_state()
        attempts = ARP_PROBES_TO_CLEAR if self._faults.other_mac else ARP_PROBES
        address, other_mac = await probes.find_duplicate(state, attempts)
        peers = (e for e in self._mesh.view.peers.values() if e.is_reachable and not e.is_indirect)
        hosts = sorted(e.address[0] for e in peers if e.address and ":" not in e.address[0])
        routers = [each for each in state.routers if ":" not in each]
        mtu, size = await probes.find_black_hole(hosts[:NEIGHBOURS_MAX], routers)
        return LanFaults(mtu=mtu, passing_size=size, address=address, other_mac=other_mac)
