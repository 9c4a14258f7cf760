"""Reports the network faults that cause no error on this device, and ends the fallback."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from msgspec import Struct, field

from edge.documents import SiteNetwork
from edge.model.sickness import Cause
from edge.model.status import NO_DIRECT_PATH_PROBLEM, WIFI_PROBLEM
from edge.util import files
from netmesh import netlink
from node.containers import written_files
from node.containers.network.veth_manager import VethManager
from node.containers.replica import Container
from node.desired.agent import Agent
from node.device.sickness import TUNNELS_KEY
from node.network import fallback, link_checks, link_monitor, wireguard
from node.network.link_checks import RelayBudget
from node.network.overlay import OverlayMesh, OverlayNetwork

CHECK_INTERVAL = 10.0
TUNNEL_PROBE_INTERVAL = 15.0
"""The least seconds between probes while a tunnel answers, so every second check has one."""
TUNNEL_FAILURES_MIN = 3
"""Failed checks in a row that make a problem. A restarted peer needs up to 15 s for a handshake."""
INDIRECT_PERIOD_MIN = 25.0
"""Seconds without a direct path that make a problem; a changed address is found sooner."""
RETRIED_KINDS = frozenset({"dns", "wireguard", "conntrack-full"})
"""Problems that the network manager's next refresh may resolve."""
IPV6_SYSCTLS = "/proc/sys/net/ipv6/conf/all"


class NetworkMonitor(Struct, kw_only=True):
    """Checks the containers' networks and the tunnels periodically."""

    agent: Agent
    veths: VethManager
    overlay: OverlayNetwork
    mesh: OverlayMesh
    relay_budget: RelayBudget
    relayed_bytes: Callable[[], int]
    clock: Callable[[], float]
    request_refresh: Callable[[], None]
    request_replan: Callable[[], None]
    list_written_files: Callable[[str], Awaitable[tuple[str, ...] | None]]
    _advice: dict[str, str] = field(default_factory=dict)
    """Container ID → how to recreate it if it is kept for its data, or else ""."""
    _probe_at: float = 0.0
    _tunnel_failures: int = 0
    _has_tunnels: bool = False
    _indirect_since: dict[str, float] = field(default_factory=dict)

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            # Aligned with the daemon's other periodic tasks, so the device wakes up once.
            await asyncio.sleep(CHECK_INTERVAL - self.clock() % CHECK_INTERVAL)
            await self.check_containers()
            self._check_forwarding()
            self.check_paths()
            with suppress(OSError):  # the interfaces cannot be listed
                self._check_wifi()
            self.relay_budget.check(self.agent.problems, self.relayed_bytes(), self.clock())
            if self.clock() >= self._probe_at:
                await self._check_tunnels()
            if any(each.kind in RETRIED_KINDS for each in self.agent.problems.current()):
                self.request_refresh()

    async def check_containers(self) -> None:
        """Report containers on Podman's network, and replace those that do not work there."""
        agent = self.agent
        containers = fallback.find_fallback_containers(agent.observed.containers, agent.replicas())
        broken = [
            e for e in containers if fallback.needs_service_names(e, agent.ledger.site_revisions)
        ]
        has_table = all(each.kind != "nftables" for each in agent.problems.current())
        is_repaired = has_table and self.veths.is_ready and not self.veths.is_blocked
        await self._recreate_unless_data(broken if is_repaired else [])
        if not containers:
            agent.problems.resolve("podman-network")
            return
        slots = sorted({each.slot for each in containers})
        summary = f"on Podman's network, without service names or policy: {', '.join(slots)}"
        advice = "repair the device's nftables or firewall; see `edgectl doctor`"
        if is_repaired:
            kept = filter(None, self._advice.values())
            advice = next(kept, f"edgectl restart --recreate {slots[0]}")
        is_limitation = is_repaired and not broken
        agent.problems.report("podman-network", summary, advice, is_limitation=is_limitation)

    async def _recreate_unless_data(self, containers: list[Container]) -> None:
        self._advice = {e.id: self._advice[e.id] for e in containers if e.id in self._advice}
        for container in (each for each in containers if each.id not in self._advice):
            paths = await self.list_written_files(container.id)
            advice = ""
            if written_files.may_hold_data(paths):
                advice = written_files.describe_recreation(container.slot, paths)
            else:
                text = f"recreating {container.slot} on Tutti's network"
                self.agent.emit_event("damaged", "network", text)
            self._advice[container.id] = advice
        selected = frozenset(key for key, advice in self._advice.items() if not advice)
        if selected != self.agent.on_wrong_network:
            self.agent.on_wrong_network = selected
            self.request_replan()

    def _check_forwarding(self) -> None:
        """Check whether IP forwarding was turned off, as by reloading a hardened sysctl.conf.

        IPv4 forwarding is turned on again. IPv6 forwarding is only reported as a problem, because
        turning it on may make the device ignore router advertisements.
        """
        if self.overlay.needs_forwarding and _is_zero(str(wireguard.IP_FORWARD_SYSCTL)):
            self.request_refresh()
        has_containers = any(e.is_running and e.address for e in self.agent.observed.containers)
        uses_ipv6 = has_containers and _is_zero(f"{IPV6_SYSCTLS}/disable_ipv6")
        if not (uses_ipv6 and _is_zero(f"{IPV6_SYSCTLS}/forwarding")):
            self.agent.problems.resolve("ipv6-forwarding")
            return
        self.agent.problems.report(
            "ipv6-forwarding",
            "IPv6 forwarding is off, so containers and their published ports have only IPv4",
            f"on {self.agent.device.name}: run `sysctl net.ipv6.conf.all.forwarding=1`",
            is_limitation=True,
        )

    def _check_wifi(self) -> None:
        """Warn if only Wi-Fi connects to the neighbours, because its stalls look like failures."""
        ledger = self.agent.ledger
        site = ledger.site_of(ledger.me)
        network = ledger.newest(SiteNetwork).get(site)
        view = self.mesh.view
        is_exposed = view.peers and not (network and network.failure_timeout)
        if is_exposed and (wireless := link_monitor.wireless_interfaces()):
            state = netlink.read_network_state()
            if link_checks.reaches_peers_by_wifi(state, wireless, view):
                link_checks.report_wifi(self.agent.problems, site)
                return
        self.agent.problems.resolve(WIFI_PROBLEM)

    def check_paths(self) -> None:
        """Report the peers that only heartbeats reach.

        It is only a limitation if they were never reached directly: some sites span several LANs.
        """
        now = self.clock()
        indirect = self.overlay.indirect_peers()
        self._indirect_since = {e.device: self._indirect_since.get(e.device, now) for e in indirect}
        peers = [e for e in indirect if now - self._indirect_since[e.device] >= INDIRECT_PERIOD_MIN]
        if not peers:
            self.agent.problems.resolve(NO_DIRECT_PATH_PROBLEM)
            return
        names = ", ".join(sorted(each.name for each in peers))
        is_limitation = not any(each.address for each in peers)
        advice = "repair the LAN or its firewalls to restore published ports and the site's address"
        if is_limitation:
            advice = "check the LAN and the firewalls between them, or give each LAN its own site"
        self.agent.problems.report(
            NO_DIRECT_PATH_PROBLEM,
            f"no direct path to {names}: published ports and the site's address may be down;"
            " service calls, image sharing and replication fail, and nothing fails over",
            advice,
            is_limitation=is_limitation,
        )

    async def _check_tunnels(self) -> None:
        began_at = self.clock()
        source, targets = self.overlay.probe_addresses()
        has_answer = False
        for target in targets:
            if has_answer := await self._probe_tunnel(source, target):
                self._probe_at = began_at + TUNNEL_PROBE_INTERVAL
                break
        self._announce_tunnels(has_answer=has_answer)
        self._tunnel_failures = self._tunnel_failures + 1 if targets and not has_answer else 0
        if self._tunnel_failures or any(
            e.kind == "wireguard" for e in self.agent.problems.current()
        ):
            self.agent.sickness.note(Cause.TUNNELS, began_at)
        else:
            self.agent.sickness.clear(Cause.TUNNELS)
        if self._tunnel_failures < TUNNEL_FAILURES_MIN:
            self.agent.problems.resolve("tunnel-traffic")
            return
        self.agent.problems.report(
            "tunnel-traffic",
            "its neighbours are online, but do not answer through the WireGuard tunnels",
            f"allow UDP port {self.overlay.tunnel_port} between the devices of the site",
        )

    async def _probe_tunnel(self, source: str, target: str) -> bool:
        return await wireguard.probe(source, target)

    def _announce_tunnels(self, *, has_answer: bool) -> None:
        """Gossip whether the tunnels work, so a neighbour can detect that its own are broken."""
        if has_answer and not self._has_tunnels:
            self.mesh.announce(TUNNELS_KEY, b"1")
        elif self._has_tunnels and not has_answer:
            self.mesh.withdraw(TUNNELS_KEY)
        self._has_tunnels = has_answer


def _is_zero(sysctl: str) -> bool:
    return files.read_small_file_or_empty(sysctl).strip() == "0"
