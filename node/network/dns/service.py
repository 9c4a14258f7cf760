"""Keeps the DNS servers and the containers' hosts and resolv.conf files up to date."""

import asyncio
import socket
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec.structs import replace

from edge.services import policy, site_dns
from netmesh import addresses, netlink
from node.containers.network import veth
from node.containers.network.network_spec import HOSTS_FILE, RESOLVER_FILE
from node.containers.network.veth import ContainerEndpoint
from node.containers.network.veth_manager import VethManager
from node.desired.agent import Agent
from node.device import facts
from node.network import nft_table, policy_view
from node.network.dns import etc_files, records
from node.network.dns.dnsmasq import DnsmasqPool, upstream_args
from node.network.dns.records import DnsmasqArgs, ServiceNames
from node.network.nft_table import NetworkState
from node.network.peers import LanDnsRecords
from node.network.policy_view import PolicyView

DEVICE_HOSTS_FILE = Path("/etc/hosts")
RESOLV_CONF_FILES = (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf"))
PROC_NET = Path("/proc/net")

HostNames = tuple[ServiceNames, Mapping[str, str]]
"""The services that a container may call, and the ``hosts`` of its manifest."""


class DnsService:
    """Name resolution for this device's containers and, if enabled, for its LAN."""

    def __init__(self, agent: Agent, veths: VethManager) -> None:
        self._agent = agent
        self._veths = veths
        self._pool = DnsmasqPool()
        self._names: dict[str, HostNames] = {}
        self._policy = PolicyView()
        self._written: object = None
        """The inputs from which the containers' files were last written."""
        self._problem = ""
        self._is_lan_outdated = False
        self.lan_status: site_dns.Status = ""
        self.on_lan_status: Callable[[], None] = lambda: None
        """Called when `lan_status` changes."""
        self.is_lan_blocked = False
        """Whether a host firewall drops the LAN's queries."""

    async def sync_servers(
        self, state: NetworkState, lan: LanDnsRecords | None, *, is_starting: bool
    ) -> NetworkState:
        """Run the DNS servers, and add their ports to ``state``.

        ``lan`` is None if DNS for the LAN is off. It may be incomplete while the daemon
        ``is_starting``. Call `stop_drained_servers` once the ports are in nftables.
        """
        self._policy = policy_view.build_view(self._agent)
        self._names = {each.name: self._host_names(each, state) for each in state.endpoints}
        upstream = upstream_args()
        helpers = (each for each in state.endpoints if each.name in state.helpers)
        configs = {
            each.name: upstream
            + records.container_dns_args(
                *self._names[each.name],
                is_internal=each.workload_key in state.internal and each.name not in state.helpers,
            )
            for each in (*state.published, *state.upcoming, *helpers)
            if each.address and each.name in self._names
        }
        conflict = "" if lan is None else await self._port_conflict(state)
        lan_args = () if lan is None or conflict else upstream + records.lan_dns_args(lan)
        selected = lan_args and self._pool.select_lan_args(lan_args, is_starting=is_starting)
        self._is_lan_outdated = selected != lan_args
        lan_args = selected
        ports = await self._pool.sync_processes({*configs.values(), lan_args} - {()})
        status = self._server_status(lan_args) if lan_args else conflict
        if status != self.lan_status:
            self.lan_status = status
            self.on_lan_status()
        self._warn_about_servers(has_clients=bool(configs))
        self._report_missing_servers({*configs.values(), lan_args} - {(), *ports})
        dns_ports = {name: ports[args] for name, args in configs.items() if args in ports}
        return replace(
            state,
            dns_ports=dns_ports,
            lan_dns_port=ports.get(lan_args, 0),
            draining_dns_ports=self._pool.draining_ports,
        )

    async def stop_drained_servers(self) -> None:
        await self._pool.stop_drained_servers()

    @property
    def is_changing(self) -> bool:
        """Return whether a server has yet to be replaced or stopped by a later sync."""
        return self._is_lan_outdated or bool(self._pool.draining_ports)

    def _host_names(self, endpoint: ContainerEndpoint, state: NetworkState) -> HostNames:
        key = endpoint.workload_key
        return tuple(state.allowed[key]), policy.extra_hosts(self._policy.for_caller(*key), *key)

    async def _port_conflict(self, state: NetworkState) -> site_dns.Status:
        """Return who else receives the LAN's queries on this device, if anyone does.

        A workload keeps the port while it restarts, so that a DNS filter is never bypassed.
        """
        assigned = (each.workload.ports for each in self._agent.replicas())
        groups = (*assigned, *(each.ports for each in state.published), *state.site_ports.values())
        if any(site_dns.takes_lan_queries(port) for group in groups for port in group):
            return "port-published"
        listening = await asyncio.to_thread(facts.ports_in_use, PROC_NET, ())
        return "port-in-use" if any(map(site_dns.takes_lan_queries, listening)) else ""

    def _server_status(self, args: DnsmasqArgs) -> site_dns.Status:
        if not self._pool.is_installed:
            return "no-dnsmasq"
        if args in self._pool.failures:
            return "dnsmasq-failed"
        return "firewall" if self.is_lan_blocked else "serving"

    def _warn_about_servers(self, *, has_clients: bool) -> None:
        problem = ""
        if failure := min(self._pool.failures.values(), default=""):
            problem = f"dnsmasq failed ({failure}); starting it again"
        elif has_clients and not self._pool.is_installed:
            problem = "cannot answer containers' DNS queries: install dnsmasq-base"
        if problem and problem != self._problem:
            self._agent.emit_event("weak", "network", problem)
        self._problem = problem

    def _report_missing_servers(self, missing: set[DnsmasqArgs]) -> None:
        """Report a problem. It is only a limitation if the optional dnsmasq is not installed."""
        if not missing:
            self._agent.problems.resolve("dns")
            return
        failure = self._pool.failures.get(min(missing))
        cause = f"dnsmasq does not start ({failure})" if failure else "dnsmasq is not installed"
        summary = f"service names resolve only through /etc/hosts: {cause}"
        advice = f"on {self._agent.device.name}: apt install --reinstall dnsmasq-base"
        self._agent.problems.report("dns", summary, advice, is_limitation=not failure)

    async def write_etc_files(self, state: NetworkState, *, is_fresh: bool) -> None:
        """Update the containers' files after `sync_servers`; raises `OSError`.

        ``is_fresh`` forces that, because the device's own files may have changed.
        """
        inputs = (self._names, self._pool.is_installed, self._agent.facts.firewall)
        if is_fresh or inputs != self._written:
            await asyncio.to_thread(self._write_etc_files, state)
            self._written = inputs

    def _write_etc_files(self, state: NetworkState) -> None:
        device_hosts = _read_or_empty(DEVICE_HOSTS_FILE)
        device, resolved = map(_read_or_empty, RESOLV_CONF_FILES)
        for endpoint in state.endpoints:
            services, extra = self._names[endpoint.name]
            gateway = nft_table.LOOPBACK
            resolv_conf = device
            if endpoint.address:
                # Behind a firewall that drops it, each query to the gateway would take 5 s.
                is_useful = bool(services) or not self._agent.facts.firewall
                gateway = veth.GATEWAY_ADDRESS
                is_first = is_useful and self._pool.is_installed
                resolv_conf = etc_files.render_resolv_conf(
                    device, resolved, is_gateway_first=is_first
                )
            own = (endpoint.address, endpoint.host_name)
            services = etc_files.with_own_address(services, endpoint)
            hosts = etc_files.render_hosts(device_hosts, own, gateway, services, extra)
            if not endpoint.address:
                hosts = self._add_own_name(hosts, endpoint)
            self._veths.write_etc_files(endpoint, {HOSTS_FILE: hosts, RESOLVER_FILE: resolv_conf})

    def _add_own_name(self, hosts: str, endpoint: ContainerEndpoint) -> str:
        """Return the /etc/hosts text ``hosts`` with an entry for a container's own host name.

        This lets a container on the host network resolve its name without a DNS query. The name
        gets the device's address on the LAN, because applications announce it to others.
        """
        deployments = self._policy.for_caller(*endpoint.workload_key)
        workload = policy.find_workload(deployments, "/".join(endpoint.workload_key))
        name = endpoint.host_name if workload and workload.hostname else socket.gethostname()
        if etc_files.has_name(hosts, name):
            return hosts
        external = addresses.external_addresses(netlink.read_network_state())
        address = next((each for each in external if ":" not in each), nft_table.LOOPBACK)
        return f"{hosts}{address}\t{name}\n"


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
