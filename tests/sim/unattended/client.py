"""A till on the site's LAN, which sells through the floating address."""

from edge.sim.device.lan import SimInterface
from edge.sim.device.node import SimDevice
from edge.sim.device.runtime import ContainerRun
from edge.sim.network import GATEWAY
from tests.sim.unattended.shops import ADDRESS, DATABASE, SITE, WEB
from tests.sim.unattended.site import Site

SALE_INTERVAL = 3.0
"""Seconds between writes. The requests in between only read, which keeps the volumes small."""


class Client:
    """Is on the gateway's side of every split."""

    def __init__(self, site: Site) -> None:
        self.sales: set[int] = set()
        """The rows of the acknowledged writes."""
        self.is_served = False
        self.server = ""
        """The device whose database answered the last request."""
        self._site = site
        self._sold_at = 0.0
        self._interface = SimInterface(
            name=GATEWAY,
            kernel=site.simulation.kernel,
            network=site.network,
            segment=site.simulation.environment.lans[SITE],
        )

    def send_request(self) -> None:
        site = self._site
        database = self._connect_directly() if site.shop.is_directly_cabled else self._connect()
        self.is_served = database is not None
        server = database.node if database else ""
        if server != self.server:
            self.server = server
            site.simulation.log("client", "", f"served by {server or 'nobody'}")
        if database and site.now >= self._sold_at + SALE_INTERVAL:
            self._sold_at = site.now
            oracle = site.simulation.oracle
            for volume, mounted in site.nodes[server].mounted_volumes(database).items():
                self.sales.add(len(oracle.writes))
                oracle.write(database, volume, mounted)

    def _connect(self) -> ContainerRun | None:
        near = self._site.devices_near_clients()
        holders = [each for each in near if each.interface.has_address(ADDRESS)]
        if not holders:
            return None
        announced = self._interface.arp_cache.get(ADDRESS)
        web = self._route(max(holders, key=lambda each: each.name == announced), WEB)
        return web and self._route(self._site.nodes[web.node], DATABASE)

    def _connect_directly(self) -> ContainerRun | None:
        near = sorted(self._site.devices_near_clients(), key=lambda e: e.name != self.server)
        return next(filter(None, (self._find_ready(each, DATABASE) for each in near)), None)

    def _route(self, source: SimDevice, slot: str) -> ContainerRun | None:
        """Like the overlay network, use a remote replica only on its recorded owner."""
        if local := self._find_ready(source, slot):
            return local
        owner = source.daemon and source.daemon.failover.replica_owner_id(slot)
        for node in self._site.nodes.values():
            if node.spec.id == owner and self._site.network.is_connected(source.name, node.name):
                return self._find_ready(node, slot)
        return None

    def _find_ready(self, node: SimDevice, slot: str) -> ContainerRun | None:
        backends = node.daemon.agent.observed.backends if node.daemon else ()
        runs = (v for k, v in node.containers.running.items() if v.slot == slot and k in backends)
        return next((e for e in runs if e.ready_at <= self._site.now and not e.was_stopped), None)
