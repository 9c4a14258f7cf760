"""``edge-node run``: the composition root, one loop of thin hands around pure brains.

Nothing here decides. Tasks: the link to the broker, the work on containers, the site,
reports, telemetry, certificate renewal. Containers are conmon's children: they go on
when this process ends, restarts or is upgraded.
"""

import asyncio
import os
import shutil
import signal
import time
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from msgspec import Struct, field, structs

from edge.errors import EdgeError, StoreError
from edge.model import ReplicaStatus, VolumeStatus
from edge.names import Slot
from edge.placement import volumes
from edge.services import firewalls
from node import status
from node.containers import private, processes
from node.containers.container_spec import Host
from node.containers.logs.log_config import Folders
from node.containers.podman_runtime import PodmanRuntime
from node.desired.agent import Agent
from node.desired.volume_inventory import VolumeInventory
from node.desired.wakeup import Bell
from node.device import devfs, engine, facts, journal, nft, systemd
from node.device.device import Device
from node.device.wallclock import WallClock
from node.failover.mesh import Neighbourhood
from node.functions.functions import Functions
from node.network.surroundings import Surroundings
from node.network.traffic import Traffic
from node.reconcile import assembly
from node.reconcile.loop import Work
from node.remote.calls import Calls
from node.settings import Settings
from node.telemetry import endpoint
from node.telemetry.endpoint import Endpoint
from node.telemetry.loop import Telemetry
from node.telemetry.meter import Meter
from node.uplink import news
from node.uplink.link import Link
from node.uplink.passage import Passage
from node.uplink.renewal import Renewal

COALESCE = 0.02
"""Seconds a report waits for more to say; a start changes several things at once."""
REPORT_AGAIN = 5.0
LINK_LOOK_EVERY = 10.0
"""Seconds; also how long a disk that was full gets before we ask again."""
FACTS_AFTER = 5.0
"""Seconds until facts are read that would have held up a deploy."""
PODMAN_AGAIN = 10.0
"""Seconds until a Podman that cannot run containers is asked again."""
FIREWALL_EVERY, FIREWALL_AGAIN = 300.0, 30.0
"""Seconds between looks at other firewalls, and while one is in the way."""


def run(device: Device, settings: Settings) -> int:
    """Serve until SIGTERM or SIGINT; return the exit code."""
    asyncio.run(_Daemon(device, settings).serve())
    return 0


def boot_time() -> float:
    """Return seconds since boot, sleep included; never jumps with the wall clock."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class _Counters(Struct, kw_only=True):
    """What numbers this start's reports; ``boot`` 0: the disk did not take it yet."""

    boot: int = 0
    seq: int = 0
    instance: str = field(default_factory=lambda: os.urandom(8).hex())

    def next(self) -> int:
        self.seq += 1
        return self.seq


class _Daemon:
    """One start of the daemon: its parts, wired together."""

    def __init__(self, device: Device, settings: Settings) -> None:
        self.device = device
        self.settings = settings
        self.bell, self.told, self.unsent = Bell(), asyncio.Event(), asyncio.Event()
        self.learned = asyncio.Event()
        self.counters = _Counters()
        self._knows_device = False
        """Whether its facts were read since our own containers are known."""
        self._facts_later: asyncio.TimerHandle | None = None
        settings.run.mkdir(mode=0o711, parents=True, exist_ok=True)
        clock = WallClock(device.clock() - boot_time())
        self.agent = Agent(
            device=device,
            journal=journal.load(settings.state / status.JOURNAL),
            facts=facts.read(settings.state),
            clock_set_by=lambda: clock.set_by(device.clock(), boot_time()),
        )
        self.images = settings.state
        """Where images are kept; until Podman said so, where everything else is."""
        self.plugs = devfs.DeviceWatch(devfs.folder())
        self.host = self._host()
        self.endpoint = Endpoint(settings.state / endpoint.FOLDER)
        own = private.of(settings)
        self.agent.intake.private = own.refusal
        self.runtime = PodmanRuntime(settings.podman, self.host, own)
        self.volumes = VolumeInventory(
            settings.state, self.runtime.volumes, self._forget_jobs_that_filled
        )
        self.traffic = Traffic(self.agent, self.runtime, self.bell.traffic)
        self.neighbourhood = Neighbourhood(
            agent=self.agent,
            runtime=self.runtime,
            settings=settings,
            bell=self.bell,
            told=self.told,
            learned=self.learned,
            learn=self._learn,
        )
        self.calls = self._calls()
        self.link = Link(
            agent=self.agent,
            pace=settings.pace,
            bell=self.bell,
            told=self.told,
            rng=Random(),  # noqa: S311 - spreads load, guards nothing
            on_mesh=self.neighbourhood.mesh.receive_by_broker,
            on_call=self.calls.receive,
            on_work=self.runtime.wake,
            on_state=self.neighbourhood.tell_links,
            ways=self.neighbourhood.ways,
        )
        self.work = self._work()
        self.functions = Functions(
            agent=self.agent,
            runs=self.work.runs,
            traffic=self.traffic,
            changed=self.bell.functions,
        )
        self.telemetry = self._telemetry()
        self.renewal = Renewal(agent=self.agent, link=self.link, settings=settings)

    def _host(self) -> Host:
        state, run = self.settings.state, self.settings.run
        return Host(
            ulimits=processes.widest_limits(),
            fleet=self.device.ledger.fleet,
            node=self.device.name,
            architecture=self.agent.facts.architecture,
            secrets=str(run / "secrets"),
            logs=Folders(str(state / "logs"), str(run / "logs")),
            unlimited=self.agent.facts.unlimited,
            published=str(state / endpoint.FOLDER),
            networks=str(state / "network"),
            files=str(state / "files"),
            handed=str(state / "handed"),
        )

    def _learn(self, bundle: bytes) -> None:
        self.link.learn(bundle)  # made after those who learn something

    async def serve(self) -> None:
        """Run all tasks until a signal ends them."""
        stopped = asyncio.Event()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stopped.set)
        self.neighbourhood.open()
        self.traffic.join(self._surroundings())
        loop.add_signal_handler(signal.SIGUSR1, self.neighbourhood.leave)
        await self.runtime.load()  # or the first deploy pays for the imports
        await self.traffic.open(self.settings.hooks)
        await self._look_at_firewall()
        if "pids" in self.host.unlimited:
            self.agent.tell("weak", "kernel", "cannot limit how many processes run")
        self._count_start()
        self.agent.tell("started", self.device.name, f"start {self.counters.boot}")
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(each)
                for each in (
                    self.link.run(),
                    self.calls.run(self.link),
                    self.work.run(),
                    self.work.storage.run(),
                    self.work.runs.outputs.run(self.bell.plan),
                    self.neighbourhood.run(self.link),
                    self.traffic.run(),
                    self.functions.run(),
                    self._know_podman(),
                    self._know_firewall(),
                    self._show(),
                    self._report(),
                    self.telemetry.run(),
                    self.endpoint.run(),
                    self.renewal.run(),
                    self._catch_up(),
                    systemd.stay_alive(),
                    Passage(agent=self.agent, port=self.settings.mesh_port).run(),
                )
            ]
            await stopped.wait()
            await self.link.leave()
            for task in tasks:
                task.cancel()
        self.neighbourhood.close()
        with suppress(StoreError):  # then the hub is told once more
            self.agent.journal.save_sent()

    def _count_start(self) -> bool:
        """Number this start; a disk that refuses delays reports, not the work.

        Once, or again if the hub knows a later one than our restored disk.
        """
        if self.counters.boot <= self.link.behind:
            try:
                self.counters.boot = self.device.store.next_boot(self.link.behind)
            except StoreError as error:
                self.agent.tell("failed", "store", str(error))
        return self.counters.boot > 0

    async def _know_podman(self) -> None:
        """Ask Podman where it keeps images, and whether it can run containers.

        Once, and again while it cannot: then somebody has to install something.
        """
        weakness = ""
        while True:
            self.work.stumbled.clear()
            try:
                found = await self.runtime.info()
            except EdgeError as error:
                trouble = str(error)
            else:
                trouble = engine.trouble(found, self.host.architecture, shutil.which)
                self._find_images(Path(found["store"]["graphRoot"]))
                if not weakness and (weakness := engine.weakness(found)):
                    self.agent.tell("weak", "podman", weakness)
            if trouble != self.agent.facts.trouble:
                self.agent.facts = structs.replace(self.agent.facts, trouble=trouble)
                self.bell.site.set()  # neighbours count on this device, or no more
                self.told.set()
            if trouble:
                await asyncio.sleep(PODMAN_AGAIN)
            else:
                await self.work.stumbled.wait()

    async def _know_firewall(self) -> None:
        """Tell which firewall cuts containers off; who mended that sees it soon."""
        while self.runtime.cables.is_ready:
            is_cut_off = self.runtime.cables.is_cut_off
            await asyncio.sleep(FIREWALL_AGAIN if is_cut_off else FIREWALL_EVERY)
            await self._look_at_firewall()

    async def _look_at_firewall(self) -> None:
        """Leave new containers to Podman where ours would be cut off: it passes."""
        if self.runtime.cables.is_ready:
            found = firewalls.in_the_way(await asyncio.to_thread(nft.rules))
            self.runtime.cables.is_cut_off = bool(found)
            if found != self.agent.facts.firewall:
                self.agent.facts = structs.replace(self.agent.facts, firewall=found)
                self.told.set()

    def _find_images(self, store: Path) -> None:
        """Remember which disk fills when an image is fetched."""
        if store.is_dir() and store != self.images:  # else nobody sees it from here
            self.images = store
            self.bell.plan()

    async def _show(self) -> None:
        """Leave the status for people: a hub that does not answer holds up nothing."""
        while True:
            await _either(self.told, self.learned, self.settings.pace.report_every)
            await asyncio.sleep(COALESCE)
            is_for_hub = self.told.is_set() or not self.learned.is_set()
            self.told.clear()
            self.learned.clear()
            self._leave_status()
            if is_for_hub:
                self.unsent.set()

    async def _report(self) -> None:
        """Tell the hub what is true whenever it changes, and now and then."""
        while True:
            await _either(self.unsent, self.link.fresh, self.settings.pace.report_every)
            self.unsent.clear()
            if self.link.fresh.is_set():
                self.link.fresh.clear()
                await self.link.greet()
            if self.link.is_connected and not await self._send_report():
                await asyncio.sleep(REPORT_AGAIN)
                self.unsent.set()
            await self.link.hand_in()
            await self.link.send_events()

    async def _send_report(self) -> bool:
        if not self._count_start():
            return False
        stored = await self._read_volumes()
        self._look_at_device()
        report = self.agent.report(
            counter=(self.counters.boot, self.counters.next()),
            instance=self.counters.instance,
            address=self.link.address,
            replicas=self._statuses(),
            neighbours=self.neighbourhood.site.neighbours(),
        )
        return await self.link.send_report(structs.replace(report, volumes=stored))

    async def _read_volumes(self) -> tuple[VolumeStatus, ...] | None:
        here = self.agent.here
        return await self.volumes.read(
            self.agent.ledger.deployments,
            self.agent.places,
            here.containers,
            activity=({each.id for each in here.containers}, here.statuses),
            now=boot_time(),
        )

    def _report_volumes(self) -> None:
        self.volumes.invalidate()
        self.told.set()

    def _forget_jobs_that_filled(self, removed: VolumeStatus) -> None:
        """Have one-time jobs run again here: the volume that they filled is gone."""
        deployment = self.agent.ledger.deployments.get(removed.deployment)
        workloads = deployment.workloads if deployment else ()
        for job in volumes.filling_jobs(workloads, removed.volume):
            self.work.runs.forget(removed.deployment, job)

    def _look_at_device(self) -> None:
        """Read its facts anew, later if containers are being changed just now.

        Where the kernel has many ports that takes 20 ms, which a deploy would wait for.
        """
        if self.work.is_busy and self._knows_device:
            if self._facts_later is None:
                loop = asyncio.get_running_loop()
                self._facts_later = loop.call_later(FACTS_AFTER, self._tell_facts)
            return
        if self._facts_later is not None:
            self._facts_later.cancel()
        self._facts_later, self._knows_device = None, True
        with suppress(EdgeError):  # then what was true before
            found = facts.read(self.images, self.work.ports)
            before = self.agent.facts
            found = structs.replace(
                found, trouble=before.trouble, firewall=before.firewall
            )
            self.agent.facts = facts.settled(before, found)

    def _tell_facts(self) -> None:
        """Have a report made with the facts that were put off."""
        self._facts_later = None
        self.told.set()

    def _statuses(self) -> tuple[ReplicaStatus, ...]:
        """Return how everything is that should run here."""
        known = self.work.statuses
        return (*known, *self.agent.intake.failed(known))

    async def _admit(self, slot: Slot, container: str, note: str) -> None:
        self.endpoint.open()  # before somebody looks for it
        await self.neighbourhood.admit(slot, container, note)
        await self.traffic.admit(slot, container)

    def _telemetry(self) -> Telemetry:
        self.endpoint.sweep(self.agent.ledger.deployments)
        self.endpoint.open()  # what runs on has waited for it
        meter = Meter(
            cores=self.agent.facts.cpus,
            disk=lambda: self.images,
            here=lambda: self.agent.here,
            probes=self.work.probing.prober.took,
            clock_offset=lambda: self.link.clock_offset,
            published=self.endpoint.take,
        )
        return Telemetry(
            pace=self.settings.pace,
            folder=self.settings.state,
            measure=meter.read,
            send=self.link.send_telemetry,
            is_connected=lambda: self.link.is_connected,
            clock=boot_time,
            wall=self.device.clock,
        )

    async def _catch_up(self) -> None:
        """Connect anew where the newest trust says, or to hear again what was lost.

        A clock that was set may have judged wrongly before.
        """
        while True:
            # When health checks are due as well (`health`): a device wakes up once.
            await asyncio.sleep(LINK_LOOK_EVERY - boot_time() % LINK_LOOK_EVERY)
            self._look_at_plugs()
            self.runtime.logs.keep()
            self.agent.look_at_clock()
            self.neighbourhood.exchange.look(has_hub=self.link.is_connected)
            if learned := news.take(self.settings.run):
                self.link.learn(learned)
            can_catch_up = self.agent.can_catch_up()
            if can_catch_up:
                self.bell.look()
            if can_catch_up or self.link.is_outdated:
                await self.link.reload()

    def _look_at_plugs(self) -> None:
        """Have what was plugged in told, and given to the containers that wait."""
        if self.plugs.has_news():
            self.told.set()
            self.bell.look()

    def _surroundings(self) -> Surroundings:
        """Return this device's part in the traffic between devices."""
        return Surroundings(
            agent=self.agent,
            mesh=self.neighbourhood.mesh,
            port=self.settings.mesh_port,
            holder=self.neighbourhood.holder,
            woken=self.bell.traffic.set,
        )

    def _calls(self) -> Calls:
        return Calls(
            agent=self.agent,
            runtime=self.runtime,
            host=self.host,
            podman=self.settings.podman,
            status=self._status,
            traffic=self.traffic,
            runs=lambda: self.work.runs,
            on_volumes_changed=self._report_volumes,
            clock=boot_time,
        )

    def _work(self) -> Work:
        return assembly.work(
            assembly.Supplies(
                settings=self.settings,
                agent=self.agent,
                runtime=self.runtime,
                host=self.host,
                images=lambda: self.images,
                clock=boot_time,
                bell=self.bell,
                told=self.told,
                admit=self._admit,
                write_down=self.neighbourhood.write_down,
                dismiss=self.traffic.dismiss,
            )
        )

    def _status(self) -> dict[str, Any]:
        now = status.of(self.agent, self.link.state, self._statuses())
        now |= {"pid": os.getpid(), "site_view": self.neighbourhood.shown()}
        known = self.agent.facts
        now |= {"trouble": known.trouble, "firewall": known.firewall}
        return now | {"written_at": boot_time()}

    def _leave_status(self) -> None:
        with suppress(OSError):  # its folder is full: secrets and work come first
            status.write(self.settings.run, self._status())


async def _either(
    one: asyncio.Event, other: asyncio.Event | None, within: float
) -> None:
    """Return when an event is set, or after ``within`` seconds."""
    waiting = [asyncio.ensure_future(one.wait())]
    if other is not None:
        waiting.append(asyncio.ensure_future(other.wait()))
    try:
        await asyncio.wait(waiting, timeout=within, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for each in waiting:
            each.cancel()
