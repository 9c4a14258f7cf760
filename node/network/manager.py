"""The network manager: keeps nftables, DNS and hosts files in step with containers.

Each container on Tutti's network is added to the nftables table before it starts, and its ports are
forwarded from then on. Later changes of its health or manifest are applied as soon as the reconcile
loop notices them. If another program flushes the table, it is written again.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.errors import ConfigError, EdgeError, RuntimeFailure
from edge.install import oci_hook
from edge.names import Slot, deployment_of, node_slot, workload_of
from edge.placement import ports
from edge.services import policy, site_dns
from edge.services.replica_names import ReplicaNames
from edge.util.async_events import wait_for_event
from node.containers import processes
from node.containers.actions import Stop
from node.containers.network.network_spec import VethAttachment
from node.containers.network.veth import ContainerEndpoint
from node.containers.network.veth_manager import interface_exists
from node.containers.podman_runtime import PodmanRuntime
from node.containers.replica import BLUE_KEY_SUFFIX, Replica
from node.desired.agent import Agent
from node.device import facts
from node.network import (
    conntrack,
    inherited,
    link_monitor,
    nft_table,
    policy_view,
    stale_connections,
)
from node.network.conntrack import ConnectionCleaner
from node.network.dns.records import ServiceNames
from node.network.dns.service import DnsService
from node.network.firewall import Firewall, conntrack_warning, is_table_missing
from node.network.inherited import InheritedBackends
from node.network.nft_table import FunctionPort, LeaderRoute, NetworkState, NftTable
from node.network.overlay import OverlayNetwork
from node.network.policy_view import PolicyView
from node.network.stale_connections import Connection

NFTABLES_RETRY_DELAY = 5.0
"""Seconds before nftables is tried again after a failure."""
SETUP_RETRY_DELAY = 15.0
"""Seconds between attempts to create the table on a device that has started without it."""
PORT_FREE_TIMEOUT = 2.0
"""Seconds to wait for a port to become free."""
PORT_POLL_INTERVAL = 0.1
DRAIN_DELAY = 0.2
"""Seconds between telling other devices that a container will stop, and stopping it."""
SWITCH_DELAY = 2.0
"""Seconds in which even busy devices switch to the new container of a start-first workload."""
IN_FLIGHT_TIMEOUT = 3.0
"""Further seconds to wait for the old container's connections to end."""
IN_FLIGHT_POLL_INTERVAL = 0.5
VETH_RECHECK_DELAY = 1.0
"""Seconds before a container with a missing veth pair is checked again."""
GRACE_RECHECK_DELAY = 2.0
"""Seconds between refreshes during a silent device's grace period, or a change of DNS server."""
DNS_FILES_REFRESH_INTERVAL = 60.0
"""Seconds between checks of the device's own hosts and resolv.conf files."""
WARNING_PREFIX_CHARS = 40
"""Characters compared to detect a repeated warning. The rest may hold changing numbers."""
PROC_NET = Path("/proc/net")


class ContainerNetwork(Struct, frozen=True, kw_only=True):
    """The data needed to diagnose a container's connections."""

    endpoint: ContainerEndpoint | None
    """The container's address and ports, or None if it is on Podman's network."""
    table: NftTable
    devices: Mapping[str, str]
    """Device names by subnet prefix, such as ``240.0.5``."""


class NetworkManager:
    """Applies load balancing, network policy and DNS for this device's containers."""

    def __init__(self, agent: Agent, runtime: PodmanRuntime, wake: asyncio.Event) -> None:
        """The reconciler sets ``wake`` after each pass, to trigger a network update."""
        self._agent = agent
        self._runtime = runtime
        self._veths = runtime.veths
        self._veths.on_attach = self._wake_if_started
        self._wake = wake
        self._firewall = Firewall()
        self._connections = ConnectionCleaner()
        self._inherited = InheritedBackends()
        self._unobserved = agent.observed
        """The empty state that the agent has until Podman has listed the containers."""
        self._recheck: asyncio.TimerHandle | None = None
        self.is_loaded = False
        """Whether the kernel's nftables table still matches what this daemon last wrote."""
        self._starting: dict[str, ContainerEndpoint] = {}
        """Replica ID → address and ports of its container that is starting."""
        self._draining: frozenset[str] = frozenset()
        """Names of containers that are being stopped."""
        self._held: frozenset[str] = frozenset()
        self._helpers: frozenset[str] = frozenset()
        self.before_routing: Callable[[ContainerEndpoint], None] = lambda _: None
        """Called with a container that is about to start, in time for `hold_connections`."""
        self.on_ruleset_change: Callable[[], None] = lambda: None
        """Called when any nftables table has changed."""
        self._routes_applied = asyncio.Event()
        self._missing_veth: frozenset[str] = frozenset()
        """The process keys of running containers that had no veth pair at the last check."""
        self._function_ports: tuple[FunctionPort, ...] = ()
        self._internal: frozenset[tuple[str, str]] = frozenset()
        self._warning = ""
        self._hooks = Path(oci_hook.HOOKS_DIR)
        self._setup_error = ""
        self._lock = asyncio.Lock()
        self._table_lock = asyncio.Lock()
        """Held only while the table is written, so a restore never waits for DNS or tunnels."""
        self._ruleset_changed = asyncio.Event()
        self._overlay: OverlayNetwork | None = None
        self._floating_address = ""
        self.dns = DnsService(agent, self._veths)
        self._allowed_cache: tuple[int, dict[tuple[str, str], ServiceNames]] = (-1, {})
        """A cache of the services each workload may call, and the config version it is for."""
        self._names = ReplicaNames({}, ())
        self._policy = PolicyView()
        """The view from which the last snapshot was taken."""

    async def create_nftables_table(self, hooks: Path) -> None:
        """Create the nftables table before any container starts.

        ``hooks`` is Podman's OCI hooks directory. A table left by the previous daemon is kept until
        the containers are known, so they keep serving. Without a table, containers use Podman's own
        network.
        """
        self._hooks = hooks
        hook_file = hooks / oci_hook.HOOK_FILE_NAME
        try:
            if not hook_file.exists():
                raise ConfigError(f"{hook_file} is missing")
            listing = await asyncio.to_thread(self._firewall.ensure_table_exists)
        except EdgeError as error:
            problem = f"DNS for containers is unavailable: {error}"
            text = f"{problem}; run `edge-node install` again"
            if text != self._setup_error:
                self._agent.emit_event("weak", "network", text)
            self._setup_error = text
            self._report_nftables_problem(error)
            if self._overlay is not None:
                self._overlay.withdraw_old_announcements()
            return
        self._inherited = InheritedBackends(inherited.parse_backend_maps(listing))
        self._veths.is_ready = True
        if self._firewall.monitor is not None:
            asyncio.get_running_loop().add_reader(self._firewall.monitor, self._on_nftables_change)
        link_monitor.watch_interface_deletions(self._wake.set)

    def _report_nftables_problem(self, error: Exception) -> None:
        summary = f"cannot set up service names, published ports and network policy: {error}"
        advice = f"on {self._agent.device.name}: repair nftables, and run `edge-node install` again"
        self._agent.problems.report("nftables", summary, advice)

    def set_overlay(self, site: OverlayNetwork) -> None:
        """Start exchanging replica addresses with the other devices."""
        self._overlay = site

    async def tunnel_status(self) -> list[dict[str, object]]:
        """Return the status of each tunnel, for display."""
        if self._overlay is None:
            return []
        return await asyncio.to_thread(self._overlay.tunnel_status)

    def tunnel_addresses(self) -> dict[str, tuple[str, ...]]:
        return self._overlay.tunnel_addresses() if self._overlay else {}

    def container_info(self, container: str) -> ContainerNetwork:
        endpoint = self._endpoint(container)
        devices = self._overlay.device_subnets() if self._overlay else {}
        return ContainerNetwork(endpoint=endpoint, table=self._firewall.applied, devices=devices)

    async def route_traffic_to_container(self, slot: Slot, container: str) -> None:
        """Route traffic to a container that is about to start.

        Raises `RuntimeFailure` if that fails; the container must not start then.
        """
        endpoint = self._endpoint(self._name_of(container))
        if endpoint is None:  # on Podman's network or the host network
            return
        if endpoint.ports:
            await _wait_for_ports(endpoint)
        self.before_routing(endpoint)
        self._starting[slot] = endpoint
        self._draining -= {endpoint.name}
        await self._refresh(is_fresh=True)

    async def attach_helper(self, replica: Replica, name: str) -> VethAttachment | None:
        """Prepare the network of a helper container, which may call what the replica may call."""
        self._helpers |= {name}
        if attachment := self._veths.attach(replica, name):
            await self._refresh(is_fresh=True)
        return attachment

    def detach_helper(self, name: str) -> None:
        self._helpers -= {name}
        self._veths.detach(name)
        self._wake_if_started()

    def hold_connections(self, addresses: frozenset[str]) -> None:
        """Delay new TCP connections to the containers at ``addresses``; this replaces the last set.

        The daemon's own connections are not delayed. That lets ``collect`` subscribe to a starting
        MQTT broker before sensors publish to it.
        """
        if addresses != self._held:
            self._held = addresses
            self._wake_if_started()

    async def wait_for_routes(self) -> None:
        """Wait for the next refresh of the nftables table, which follows each reconcile pass."""
        await self._routes_applied.wait()

    def is_draining(self, address: str) -> bool:
        """Return whether the container at ``address`` has been replaced, but is still running."""
        return address in self._connections.backends.superseded

    async def drain(self, container: str) -> None:
        """Stop sending new connections to a container that is about to stop.

        Waits briefly, so that the other devices learn of the change by gossip. If the replica of a
        start-first workload has another backend, requests in flight get time to finish too.
        """
        endpoint = self._endpoint(self._name_of(container))
        if endpoint is None:
            return
        has_remote_callers = self._has_remote_callers(endpoint)
        if not (has_remote_callers or endpoint.ports):
            return
        self._draining |= {endpoint.name}
        with suppress(EdgeError):  # the container is stopped anyway
            if self._has_successor(endpoint):
                await self._refresh(is_fresh=False)
                await asyncio.sleep(SWITCH_DELAY if has_remote_callers else DRAIN_DELAY)
                await _wait_for_callers(endpoint)
            elif has_remote_callers:
                await self._refresh(is_fresh=False)
                await asyncio.sleep(DRAIN_DELAY)

    def _has_successor(self, endpoint: ContainerEndpoint) -> bool:
        """Return whether another container serves this replica of a start-first workload."""
        name = f"{endpoint.deployment}/{endpoint.workload}"
        workload = policy.find_workload(self._agent.ledger.site_revisions, name)
        if not (endpoint.address and workload and workload.order == "start-first"):
            return False
        others = self._agent.observed.backends - self._draining
        return any(e.slot == endpoint.slot and e.name in others for e in self._veths.endpoints)

    def cancel_drain(self, container: str) -> None:
        """Send connections to a drained container again, if it is still running."""
        self._draining -= {self._name_of(container)}
        self._wake.set()

    def set_serverless_ports(self, listeners: tuple[FunctionPort, ...]) -> None:
        """Route requests for serverless functions to the daemon's listening ports."""
        self._function_ports = listeners
        self._wake_if_started()

    @property
    def lacks_site_ports(self) -> bool:
        """Return whether this device does not answer for some site-wide port, or for site DNS."""
        status = self.dns.lan_status
        lacks_dns = status in site_dns.PROBLEMS and status != "port-published"
        return lacks_dns or (self._overlay is not None and self._overlay.lacks_site_ports)

    def set_floating_address(self, address: str) -> None:
        """Set the floating address for nftables and the site's DNS records; "" if there is none."""
        if address != self._floating_address:
            self._floating_address = address
            self._wake_if_started()

    async def list_clients(self, address: str) -> list[Connection]:
        return await asyncio.to_thread(conntrack.list_connections_to, address)

    async def reset_clients(self, connections: list[Connection]) -> None:
        async with self._table_lock:  # all resets share one nftables set
            await asyncio.to_thread(self._connections.reset_callers, connections)

    async def end_address_flows(self, address: str, *, was_holder: bool) -> None:
        async with self._table_lock:
            end_flows = self._connections.end_address_flows
            await asyncio.to_thread(end_flows, address, was_holder=was_holder)

    def _wake_if_started(self) -> None:
        """The first table has to wait until the containers are known."""
        if self.is_loaded or self._lock.locked():
            self._wake.set()

    def _name_of(self, container: str) -> str:
        """Return the name of a container, given its ID or its name."""
        names = {each.id: each.name for each in self._agent.observed.containers}
        return names.get(container, container)

    def _endpoint(self, name: str) -> ContainerEndpoint | None:
        return next((each for each in self._veths.endpoints if each.name == name), None)

    def _has_remote_callers(self, endpoint: ContainerEndpoint) -> bool:
        deployment = self._policy.deployments.get(endpoint.deployment)
        workloads = deployment.workloads if deployment else ()
        same_name = (each for each in workloads if each.name == endpoint.workload)
        return any(map(policy.is_forwarded_by_peers, same_name))

    async def run(self) -> None:
        """Apply container changes to nftables and DNS as they happen, until cancelled."""
        while not self._veths.is_ready:
            await asyncio.sleep(SETUP_RETRY_DELAY)
            await self.create_nftables_table(self._hooks)
        await asyncio.gather(self._apply_changes(), self._restore_after_flushes())

    async def _apply_changes(self) -> None:
        while True:
            is_fresh = not await wait_for_event(self._wake, DNS_FILES_REFRESH_INTERVAL)
            self._wake.clear()
            try:
                await self._refresh(is_fresh=is_fresh)
                await self._repair_veths()
                self._report_conntrack_usage(conntrack_warning())
            except (EdgeError, OSError) as error:
                self._agent.emit_event("failed", "network", str(error))
                await asyncio.sleep(NFTABLES_RETRY_DELAY)
                self._wake.set()

    def _report_conntrack_usage(self, warning: str) -> None:
        if warning and warning[:WARNING_PREFIX_CHARS] != self._warning[:WARNING_PREFIX_CHARS]:
            self._agent.emit_event("weak", "network", warning)
        self._warning = warning
        if warning:
            summary = "the kernel's conntrack table is full, so new connections are dropped"
            advice = f"on {self._agent.device.name}: raise net.netfilter.nf_conntrack_max"
            self._agent.problems.report("conntrack-full", summary, advice)
        else:
            self._agent.problems.resolve("conntrack-full")

    def _on_nftables_change(self) -> None:
        self._firewall.discard_events()
        self._ruleset_changed.set()
        self.on_ruleset_change()

    async def _restore_after_flushes(self) -> None:
        """Write the last table again whenever another program has deleted it.

        No policy is enforced until then, so this does not wait for a slow or failing refresh.
        """
        while True:
            await self._ruleset_changed.wait()
            async with self._table_lock:
                self._ruleset_changed.clear()
                try:
                    if not is_table_missing():
                        continue
                    text = "another program flushed nftables; restoring the rules"
                    self._agent.emit_event("damaged", "network", text)
                    await asyncio.to_thread(self._firewall.replace_table, self._firewall.applied)
                    self._connections.forget_table()
                except EdgeError, OSError:  # the refresh tries again, and reports a failure
                    self.is_loaded = False
            self._wake.set()

    async def _refresh(self, *, is_fresh: bool) -> None:
        """Apply changes to nftables and to the containers' hosts files.

        ``is_fresh`` forces a rewrite of the hosts files, because the device's own /etc/hosts may
        have changed. The previous daemon's table is left alone until the containers are known.
        """
        if self._agent.observed is self._unobserved and self._inherited.table:
            return
        try:
            async with self._lock:
                await self._write(is_fresh=is_fresh)
        except EdgeError:
            self.is_loaded = False  # perhaps the table is gone
            raise

    async def _write(self, *, is_fresh: bool) -> None:
        state = self._snapshot()
        if self._overlay is not None:
            running = (e for e in self._agent.observed.containers if e.is_running and e.address)
            process_keys = {each.address: each.process_key for each in running}
            state = await self._overlay.refresh(state, process_keys, self._policy.deployments)
        lan = self._overlay.lan_dns_records(self._floating_address) if self._overlay else None
        is_starting = self._overlay is not None and self._overlay.is_starting
        state = await self.dns.sync_servers(state, lan, is_starting=is_starting)
        async with self._table_lock:
            try:
                await self._write_table(state)
            except EdgeError as error:
                self._report_nftables_problem(error)
                raise
        self._routes_applied.set()
        self._routes_applied.clear()
        if self._veths.is_ready:
            self._agent.problems.resolve("nftables")
        await self.dns.stop_drained_servers()
        self._schedule_recheck()
        await self.dns.write_etc_files(state, is_fresh=is_fresh)

    async def _write_table(self, state: NetworkState) -> None:
        """Update the nftables table, and end the connections that no longer match it."""
        connections = self._connections
        desired = nft_table.build_table(state)
        backends = stale_connections.current_backends(state, connections.backends)
        if self._overlay is not None and self._overlay.is_starting and not backends.is_complete:
            unready = {each.address for each in state.published if each.name not in state.healthy}
            desired = self._inherited.keep_remote_backends(desired, backends.live, unready)
        if not self.is_loaded:
            await asyncio.to_thread(self._firewall.replace_table, desired)
            connections.forget_table()
            self.is_loaded = True
        # Before the table changes, so that no connection to the new process is among them.
        if restarted := stale_connections.restarted_addresses(connections.backends, backends):
            await asyncio.to_thread(connections.close_connections_to, restarted, backends)
        if not connections.is_up_to_date(desired, backends):
            await asyncio.to_thread(self._firewall.apply_table_changes, desired)
            await asyncio.to_thread(connections.close_stale_connections, desired, backends)

    def _schedule_recheck(self) -> None:
        backends = self._connections.backends
        if self._recheck is not None:
            self._recheck.cancel()
        if backends.offline or not backends.is_complete or self.dns.is_changing:
            loop = asyncio.get_running_loop()
            self._recheck = loop.call_later(GRACE_RECHECK_DELAY, self._wake.set)

    async def _repair_veths(self) -> None:
        """Restart containers whose veth pair was deleted, which recreates the pair.

        A container that has just exited also has no veth pair, and may still be listed as running.
        So the same process must be alive and without its pair in two checks.
        """
        endpoints = {each.name: each for each in self._veths.endpoints if each.address}
        observed = self._agent.observed
        changing = {key.removesuffix(BLUE_KEY_SUFFIX) for key in observed.busy}
        running = (e for e in observed.containers if e.is_running and e.slot not in changing)
        attached = (each for each in running if each.name in endpoints)
        detached = (each for each in attached if not interface_exists(endpoints[each.name]))
        missing = {e.process_key: e for e in detached if processes.is_alive(e.pid, e.id)}
        for key in missing.keys() & self._missing_veth:
            lost = missing.pop(key)
            reason = "the container's veth pair was deleted"
            text = f"restarting {lost.slot}: {reason}"
            self._agent.emit_event("damaged", "network", text)
            stop = Stop(slot=lost.slot, container=lost.id, reason=reason)
            await self._runtime.perform(stop)
        self._missing_veth = frozenset(missing)
        if missing:
            asyncio.get_running_loop().call_later(VETH_RECHECK_DELAY, self._wake.set)

    def _snapshot(self) -> NetworkState:
        endpoints = self._veths.endpoints
        allowed = self._allowed_services()
        observed = self._agent.observed
        busy = {key.removesuffix(BLUE_KEY_SUFFIX) for key in observed.busy}
        self._starting = {k: v for k, v in self._starting.items() if k in busy}
        running = sorted((e.name for e in observed.containers if e.is_running), reverse=True)
        by_name = {each.name: each for each in endpoints}
        started = (by_name[name] for name in running if name in by_name)
        attached = [
            (e, by_name[e.name]) for e in observed.containers if e.is_running and e.name in by_name
        ]
        healthy = self._inherited.keep_local_backends(
            observed.backends, attached, observed.statuses, allowed
        )
        self._draining &= set(running)
        self._internal = frozenset(filter(self._is_internal, allowed))
        return NetworkState(
            endpoints=endpoints,
            published=(*self._starting.values(), *started),
            upcoming=self._upcoming(busy),
            healthy=healthy - self._draining,
            held=self._held,
            helpers=self._helpers,
            floating_address=self._floating_address,
            allowed=allowed,
            internal=self._internal,
            function_ports=self._function_ports,
            leaders=self._leader_routes(),
        )

    def _upcoming(self, busy: set[str]) -> tuple[ContainerEndpoint, ...]:
        """Return the new containers of the ``busy`` replicas, but no standby containers."""
        slots = busy.intersection(self._agent.assigned)
        old = {each.name for each in self._agent.observed.containers if not each.has_never_run}
        return tuple(e for e in self._veths.endpoints if e.slot in slots and e.name not in old)

    def _leader_routes(self) -> dict[tuple[str, str], LeaderRoute]:
        """Return the route of each workload with ``leader`` that has a replica at this site."""
        agent = self._agent
        slots = (*agent.assigned, *(each.slot for each in agent.ledger.plan_slots))
        routes = {}
        keys = {(deployment_of(each), workload_of(each)) for each in slots if "@" in each}
        # A removed workload keeps its leader until its dependants have stopped.
        keys |= {(deployment_of(each), workload_of(each)) for each in agent.site_decision.leaders}
        for key in keys:
            name = "/".join(key)
            workload = policy.find_workload(self._policy.deployments, name)
            state = agent.site_decision.leaders.get(name)
            if state and state.device:
                routes[key] = LeaderRoute(slot=node_slot(*key, state.node), is_ready=state.is_ready)
            elif workload and workload.leader:
                routes[key] = LeaderRoute()
        return routes

    def _is_internal(self, key: tuple[str, str]) -> bool:
        """A workload that has been deleted stays internal until its containers are gone."""
        is_internal = policy.is_internal(self._policy.for_caller(*key), *key)
        return key in self._internal if is_internal is None else is_internal

    def _allowed_services(self) -> Mapping[tuple[str, str], ServiceNames]:
        """Return the services each local workload may call (cached)."""
        ledger = self._agent.ledger
        callers = {each.workload_key for each in self._veths.endpoints}
        # A function has no container between runs: the daemon listens for it.
        callers |= {
            (each.deployment, each.workload.name)
            for each in self._agent.replicas()
            if each.workload.collect or (each.workload.run and each.workload.run.topic)
        }
        view = policy_view.build_view(self._agent)
        if self._allowed_cache[0] != ledger.revision or view != self._policy:
            self._allowed_cache = (ledger.revision, {})
            self._policy = view
            devices = [each.name for each in ledger.plan_members]
            self._names = ReplicaNames(view.deployments, devices, ledger.site_of(ledger.me))
        cache = self._allowed_cache[1]
        for key in sorted(callers - cache.keys()):
            cache[key] = self._names.reachable_names(*key, view.for_caller(*key))
        return {key: cache[key] for key in callers}


async def _wait_for_callers(endpoint: ContainerEndpoint) -> None:
    clock = asyncio.get_running_loop().time
    deadline = clock() + IN_FLIGHT_TIMEOUT
    while await asyncio.to_thread(conntrack.has_callers, endpoint.address):
        if clock() > deadline:
            return
        await asyncio.sleep(IN_FLIGHT_POLL_INTERVAL)


async def _wait_for_ports(endpoint: ContainerEndpoint) -> None:
    """Raise `RuntimeFailure` if another program keeps using one of the host ports.

    A container on Podman's network, as earlier releases created them, holds its ports
    for a moment after it exits.
    """
    clock = asyncio.get_running_loop().time
    deadline = clock() + PORT_FREE_TIMEOUT
    while taken := await asyncio.to_thread(_port_in_use, endpoint):
        if clock() > deadline:
            problem = f"cannot start {endpoint.slot}: port {taken}"
            raise RuntimeFailure(f"{problem} is in use by another program on this device")
        await asyncio.sleep(PORT_POLL_INTERVAL)


def _port_in_use(endpoint: ContainerEndpoint) -> str:
    """Return one of the container's host ports that is in use, or ""."""
    for port in facts.ports_in_use(PROC_NET, ()):
        if any(ports.ports_conflict(port, own) for own in endpoint.ports):
            return ports.format_port(port)
    return ""
