"""Who reaches which container: looks at what runs here, tells nftables, writes names.

Every container with an address of ours is in the table before it starts (`admit`), and
its ports lead to it from then on. What changes later, a health or a manifest, is
written in the turn that notices it. Whoever empties the table finds it filled again.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import ConfigError, EdgeError, RuntimeFailure
from edge.install import hook
from edge.names import Slot, WorkloadName
from edge.placement import ports
from edge.services import policy
from node.containers.actions import Stop
from node.containers.network import cable, cables
from node.containers.network.cable import Plug
from node.containers.network.joining import HOSTS, RESOLVER
from node.containers.podman_runtime import PodmanRuntime
from node.containers.replica import ELDER
from node.desired.agent import Agent
from node.device import facts
from node.network import connections, interfaces, table
from node.network.firewall import Firewall
from node.network.naming import names
from node.network.naming.resolver import Names, Resolver, for_container, for_lan
from node.network.serving import serving
from node.network.surroundings import Surroundings
from node.network.table import Ear, Reached, Table, Wires

AGAIN_AFTER = 5.0
"""Seconds until nftables is tried again after it refused."""
FREES_WITHIN, FREE_AGAIN = 2.0, 0.1
"""Seconds that a port may take to be free, and between looks."""
LEAVES_FOR = 0.2
"""Seconds between the word that a container goes and its stop signal."""
CUT_FOR = 1.0
"""Seconds until a container without a cable is looked at again."""
LOOK_EVERY = 60.0
"""Seconds between looks at what the device itself asks for names."""
ALIKE = 40
"""Characters by which a trouble is the same: numbers come behind them."""
DEVICE_HOSTS = Path("/etc/hosts")
RESOLVERS = (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf"))
SOCKETS = Path("/proc/net")
LOOPBACK = "127.0.0.1"

Known = Mapping[str, Names]
"""Container → what it may call."""


class View(Struct, frozen=True, kw_only=True):
    """What a connection of a container has to do with."""

    plug: Plug | None
    """None for a container on Podman's network."""
    table: Table
    devices: Mapping[str, str]
    """Neighbours' names by how addresses of their containers begin: ``240.0.5``."""


class Traffic:
    """One device's part of it."""

    def __init__(
        self, agent: Agent, runtime: PodmanRuntime, woken: asyncio.Event
    ) -> None:
        """Touch nothing yet; ``woken`` is set after each look at the containers."""
        self._agent = agent
        self._runtime = runtime
        self._cables = runtime.cables
        self._woken = woken
        self._firewall = Firewall()
        self._is_whole = False
        """Whether the table is as we wrote it."""
        self._starting: dict[str, Plug] = {}
        """By the key of what is being done to each."""
        self._leaving: frozenset[str] = frozenset()
        """Names of containers that are being stopped."""
        self._cut: frozenset[str] = frozenset()
        """Names of running containers whose cable was gone when we looked."""
        self._ears: tuple[Ear, ...] = ()
        self._trouble = ""
        self._lock = asyncio.Lock()
        self._abroad: Surroundings | None = None
        self._written: Known = {}
        self._resolver = Resolver()
        self._known: tuple[int, dict[tuple[str, str], Names]] = (-1, {})
        """Revision of the documents, and what each workload may call by them."""

    async def open(self, hooks: Path) -> None:
        """See that no container starts without the table; ``hooks`` is Podman's folder.

        One that an earlier start of the daemon left is kept until the containers are
        known: they go on serving. Without any, they get Podman's own network, as ever.
        """
        called = hooks / hook.NAME
        try:
            if not called.exists():
                raise ConfigError(f"there is no {called}")
            await asyncio.to_thread(self._firewall.open)
        except EdgeError as error:
            problem = f"containers cannot call each other by name: {error}"
            text = f"{problem}; run `edge-node install` again"
            self._agent.tell("weak", "network", text)
            return
        self._cables.is_ready = True
        self._listen()
        interfaces.listen(self._woken.set)

    def join(self, site: Surroundings) -> None:
        """Take in what neighbours run, and tell them what runs here."""
        self._abroad = site

    async def tunnels(self) -> list[dict[str, object]]:
        """Return how neighbours are reached, for people."""
        if self._abroad is None:
            return []
        return await asyncio.to_thread(self._abroad.tunnels)

    def view(self, container: str) -> View:
        """Return what connections of a container here have to do with."""
        plug = next((e for e in self._cables.plugs if e.name == container), None)
        devices = self._abroad.subnets() if self._abroad else {}
        return View(plug=plug, table=self._firewall.held, devices=devices)

    async def admit(self, slot: Slot, container: str) -> None:
        """Let traffic reach a container that is about to start.

        Raises `RuntimeFailure` when that cannot be: then it must not start.
        """
        names = {each.id: each.name for each in self._agent.here.containers}
        name = names.get(container, container)
        plug = next((e for e in self._cables.plugs if e.name == name), None)
        if plug is None:  # on Podman's network, or the device's own
            return
        if plug.ports:
            await _refuse_taken(plug)
        self._starting[slot] = plug
        self._leaving -= {plug.name}
        await self._refresh(is_fresh=True)

    async def dismiss(self, container: str) -> None:
        """Send no new connection to a container that is about to stop.

        Neighbours hear of it, and get a moment for that.
        """
        names = {each.id: each.name for each in self._agent.here.containers}
        name = names.get(container, container)
        plug = next((e for e in self._cables.plugs if e.name == name), None)
        if plug is None or not self._is_reached_from_afar(plug):
            return
        self._leaving |= {name}
        with suppress(EdgeError):  # it stops all the same
            await self._refresh(is_fresh=False)
            await asyncio.sleep(LEAVES_FOR)

    def welcome(self, container: str) -> None:
        """Send connections to a container again that was dismissed, if it runs."""
        names = {each.id: each.name for each in self._agent.here.containers}
        self._leaving -= {names.get(container, container)}
        self._woken.set()

    def lead(self, ears: tuple[Ear, ...]) -> None:
        """Send those who call functions of this device to these."""
        self._ears = ears
        # The first table has to wait until the containers are known.
        if self._is_whole or self._lock.locked():
            self._woken.set()

    def _is_reached_from_afar(self, plug: Plug) -> bool:
        deployment = self._agent.ledger.deployments.get(plug.deployment)
        workloads = deployment.workloads if deployment else ()
        return any(
            each.name == plug.workload and policy.is_reached_from_afar(each)
            for each in workloads
        )

    async def run(self) -> None:
        """Follow what changes, until cancelled."""
        while self._cables.is_ready:
            within, is_fresh = LOOK_EVERY, False
            try:
                async with asyncio.timeout(within):
                    await self._woken.wait()
            except TimeoutError:
                is_fresh = True
            self._woken.clear()
            try:
                await self._refresh(is_fresh=is_fresh)
                await self._replug()
                self._mind(connections.trouble())
            except (EdgeError, OSError) as error:
                self._agent.tell("failed", "network", str(error))
                await asyncio.sleep(AGAIN_AFTER)
                self._woken.set()

    def _mind(self, trouble: str) -> None:
        """Tell what is in the way of connections, once."""
        if trouble and trouble[:ALIKE] != self._trouble[:ALIKE]:
            self._agent.tell("weak", "network", trouble)
        self._trouble = trouble

    def _listen(self) -> None:
        if self._firewall.ears is not None:
            loop = asyncio.get_running_loop()
            loop.add_reader(self._firewall.ears, self._hear)

    def _hear(self) -> None:
        """Write everything anew where somebody emptied the tables of this machine."""
        if self._lock.locked():  # most of it is of our own doing: heard afterwards
            asyncio.get_running_loop().remove_reader(self._firewall.ears or -1)
        elif self._firewall.is_gone():
            text = "somebody emptied nftables; it is written anew"
            self._agent.tell("damaged", "network", text)
            self._is_whole = False
            self._woken.set()

    async def _refresh(self, *, is_fresh: bool) -> None:
        """Tell nftables what differs, and containers which names there are.

        ``is_fresh``: also where only the device's own files may have changed.
        """
        try:
            async with self._lock:
                await self._write(is_fresh=is_fresh)
        except EdgeError:
            self._is_whole = False  # perhaps the table is gone
            raise
        finally:
            self._listen()

    async def _write(self, *, is_fresh: bool) -> None:
        plugs, reached = self._cables.plugs, self._reached()
        known = {e.name: reached[e.deployment, e.workload] for e in plugs}
        wires = self._wires(plugs, reached)
        if self._abroad is not None:
            wires = await self._abroad.look(wires)
        wires = self._with_names(wires, known)
        want = table.wanted(wires)
        if not self._is_whole:
            await asyncio.to_thread(self._firewall.load, want)
            self._is_whole = True
        alive = self._alive(wires)
        if not self._firewall.is_quiet(want, alive):
            await asyncio.to_thread(self._firewall.change, want)
            await asyncio.to_thread(self._firewall.forget, alive)
        if is_fresh or known != self._written:
            await asyncio.to_thread(self._write_names, plugs, known, wires)
            self._written = known

    async def _replug(self) -> None:
        """Start containers again whose cable somebody removed: it comes with a start.

        One that has just ended has none either, so they are looked at twice.
        """
        plugs = {each.name: each for each in self._cables.plugs if each.address}
        here = self._agent.here
        changing = {key.removesuffix(ELDER) for key in here.busy}
        running = (
            e for e in here.containers if e.is_running and e.slot not in changing
        )
        missing = {
            each.name: each
            for each in running
            if each.name in plugs and not cables.is_there(plugs[each.name])
        }
        for name in missing.keys() & self._cut:
            lost = missing.pop(name)
            reason = "somebody removed its cable"
            text = f"{lost.slot} starts again: {reason}"
            self._agent.tell("damaged", "network", text)
            stop = Stop(slot=lost.slot, container=lost.id, reason=reason)
            await self._runtime.perform(stop)
        self._cut = frozenset(missing)
        if missing:
            asyncio.get_running_loop().call_later(CUT_FOR, self._woken.set)

    def _wires(self, plugs: tuple[Plug, ...], reached: Reached) -> Wires:
        agent, here = self._agent, self._agent.here
        busy = {key.removesuffix(ELDER) for key in here.busy}
        self._starting = {k: v for k, v in self._starting.items() if k in busy}
        running = [each.name for each in here.containers if each.is_running]
        running.sort(reverse=True)
        by_name = {each.name: each for each in plugs}
        known = (by_name[name] for name in running if name in by_name)
        newer = {each.slot: each for each in agent.replicas()}
        # After the switch an elder is kept only to go back to.
        kept = agent.staged.trials.book.elders
        elders = {e.slot: e for e in agent.older() if not kept[e.slot].is_leaving}
        healthy = serving(here.containers, here.statuses, newer, elders)
        self._leaving &= {each.name for each in here.containers if each.is_running}
        return Wires(
            plugs=plugs,
            published=(*self._starting.values(), *known),
            healthy=healthy - self._leaving,
            reached=reached,
            ears=self._ears,
        )

    def _alive(self, wires: Wires) -> frozenset[str]:
        """Return the addresses of containers that are there, here and elsewhere."""
        near = (each.address for each in wires.published)
        far = ((each.address, *each.others) for each in wires.remotes)
        own = (LOOPBACK, table.home(wires))
        return frozenset((*own, *near, *(each for both in far for each in both)))

    def _with_names(self, wires: Wires, known: Known) -> Wires:
        """Return the wires with where DNS is answered, for containers and LAN."""
        asking = {
            each.name: for_container(known[each.name])
            for each in wires.published
            if each.address and known.get(each.name)
        }
        lan = for_lan(wires.lan_names) if wires.lan_names else ()
        ports = self._resolver.serve({*asking.values(), *([lan] if lan else [])})
        own = {name: ports[words] for name, words in asking.items() if words in ports}
        return replace(wires, resolvers=own, lan_resolver=ports.get(lan, 0))

    def _reached(self) -> Mapping[tuple[str, str], Names]:
        """Return what every workload here may call; kept until documents change."""
        ledger = self._agent.ledger
        callers = {(each.deployment, each.workload) for each in self._cables.plugs}
        # Between its runs a function has no container: its device listens for it.
        callers |= {
            (each.deployment, WorkloadName(each.workload.name))
            for each in self._agent.replicas()
            if each.workload.run and each.workload.run.topic
        }
        if self._known[0] != ledger.revision:
            self._known = (ledger.revision, {})
        known = self._known[1]
        for key in callers - known.keys():
            known[key] = policy.reached(ledger.deployments, *key)
        return {key: known[key] for key in callers}

    def _write_names(self, plugs: tuple[Plug, ...], known: Known, wires: Wires) -> None:
        device, servers = _text(DEVICE_HOSTS), [*map(_text, RESOLVERS)]
        documents = self._agent.ledger.deployments
        for plug in plugs:
            first = cable.GATE if plug.name in wires.resolvers else ""
            resolver = names.resolver(*servers, first=first)
            own = (plug.address, plug.host_name)
            gate = cable.GATE if plug.address else LOOPBACK
            further = policy.hosts(documents, plug.deployment, plug.workload)
            hosts = names.hosts(device, own, gate, known[plug.name], further)
            self._cables.write(plug, {HOSTS: hosts, RESOLVER: resolver})


async def _refuse_taken(plug: Plug) -> None:
    """Raise `RuntimeFailure` where another program has a port that we would take.

    A container on Podman's network, as earlier releases made them, still has its ports
    for a moment after its end.
    """
    clock = asyncio.get_running_loop().time
    until = clock() + FREES_WITHIN
    while taken := await asyncio.to_thread(_taken, plug):
        if clock() > until:
            problem = f"cannot start {plug.slot}: port {taken}"
            raise RuntimeFailure(f"{problem} is taken by another program here")
        await asyncio.sleep(FREE_AGAIN)


def _taken(plug: Plug) -> str:
    """Return a port of it that somebody listens on, "" for none."""
    found = (
        ports.spelled(each)
        for each in facts.taken_ports(SOCKETS, ())
        if any(ports.clash(each, own) for own in plug.ports)
    )
    return next(found, "")


def _text(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
