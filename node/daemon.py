"""``edge-node run``: creates the daemon's components and runs their tasks.

This module makes no decisions. Its tasks are the broker connection, the reconciler,
failover, reports, telemetry and certificate renewal. Containers are children of conmon,
so they keep running when the daemon stops, restarts or is upgraded.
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
"""Seconds that a report waits for further changes, which often come in bursts."""
REPORT_AGAIN = 5.0
LINK_LOOK_EVERY = 10.0
"""Seconds; also the interval between retries after a full disk."""
FACTS_AFTER = 5.0
"""Seconds by which reading the facts is postponed during a deploy."""
PODMAN_AGAIN = 10.0
"""Seconds between checks of a Podman that cannot run containers."""
FIREWALL_EVERY, FIREWALL_AGAIN = 300.0, 30.0
"""Seconds between checks for other firewalls: normally, and while one interferes."""


def run(device: Device, settings: Settings) -> int:
    """Serve until SIGTERM or SIGINT; return the exit code."""
    asyncio.run(_Daemon(device, settings).serve())
    return 0


def boot_time() -> float:
    """Return seconds since boot, sleep included; never jumps with the wall clock."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class _Counters(Struct, kw_only=True):
    """The counters that order this run's reports; ``boot`` is 0 until it is saved."""

    boot: int = 0
    seq: int = 0
    instance: str = field(default_factory=lambda: os.urandom(8).hex())

    def next(self) -> int:
        self.seq += 1
        return self.seq


class _Daemon:
    """One run of the daemon, with its components wired together."""

    def __init__(self, device: Device, settings: Settings) -> None:
        self.device = device
        self.settings = settings
        self.bell, self.told, self.unsent = Bell(), asyncio.Event(), asyncio.Event()
        self.learned = asyncio.Event()
        self.counters = _Counters()
        self._has_read_facts = False
        """Whether the facts were read after Tutti's own containers were known."""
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
        """Podman's image folder; the state folder until Podman has reported it."""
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
            learn=self._receive_documents,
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
        self.work = self._build_reconciler()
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

    def _receive_documents(self, bundle: bytes) -> None:
        self.link.learn(bundle)  # the connection is created after its callers

    async def serve(self) -> None:
        """Run all tasks until a signal ends them."""
        stopped = asyncio.Event()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stopped.set)
        self.neighbourhood.open()
        self.traffic.join(self._surroundings())
        loop.add_signal_handler(signal.SIGUSR1, self.neighbourhood.leave)
        await self.runtime.load()  # so that the first deploy does not wait for imports
        await self.traffic.open(self.settings.hooks)
        await self._check_firewall()
        if "pids" in self.host.unlimited:
            self.agent.tell(
                "weak",
                "kernel",
                "cannot enforce process limits: no pids cgroup controller",
            )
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
                    self._check_podman(),
                    self._watch_firewall(),
                    self._write_status_loop(),
                    self._report(),
                    self.telemetry.run(),
                    self.endpoint.run(),
                    self.renewal.run(),
                    self._housekeeping(),
                    systemd.stay_alive(),
                    Passage(agent=self.agent, port=self.settings.mesh_port).run(),
                )
            ]
            await stopped.wait()
            await self.link.leave()
            for task in tasks:
                task.cancel()
        self.neighbourhood.close()
        with suppress(StoreError):  # at worst, the hub gets some events twice
            self.agent.journal.save_sent()

    def _count_start(self) -> bool:
        """Increment the boot counter; a failed write delays reports but nothing else.

        It runs once, and again if the hub knows a higher value than a restored disk.
        """
        if self.counters.boot <= self.link.behind:
            try:
                self.counters.boot = self.device.store.next_boot(self.link.behind)
            except StoreError as error:
                self.agent.tell("failed", "store", str(error))
        return self.counters.boot > 0

    async def _check_podman(self) -> None:
        """Find Podman's image folder, and check that it can run containers.

        The check repeats while it fails, because an administrator may install a fix.
        """
        warning = ""
        while True:
            self.work.stumbled.clear()
            try:
                info = await self.runtime.info()
            except EdgeError as error:
                trouble = str(error)
            else:
                trouble = engine.trouble(info, self.host.architecture, shutil.which)
                self._set_image_folder(Path(info["store"]["graphRoot"]))
                if not warning and (warning := engine.weakness(info)):
                    self.agent.tell("weak", "podman", warning)
            if trouble != self.agent.facts.trouble:
                self.agent.facts = structs.replace(self.agent.facts, trouble=trouble)
                self.bell.site.set()  # neighbours need to know if it can take over
                self.told.set()
            if trouble:
                await asyncio.sleep(PODMAN_AGAIN)
            else:
                await self.work.stumbled.wait()

    async def _watch_firewall(self) -> None:
        """Periodically check for a firewall that blocks the containers' traffic."""
        while self.runtime.cables.is_ready:
            is_blocked = self.runtime.cables.is_cut_off
            await asyncio.sleep(FIREWALL_AGAIN if is_blocked else FIREWALL_EVERY)
            await self._check_firewall()

    async def _check_firewall(self) -> None:
        """Use Podman's network for new containers while a firewall blocks the veths."""
        if self.runtime.cables.is_ready:
            blocker = firewalls.in_the_way(await asyncio.to_thread(nft.rules))
            self.runtime.cables.is_cut_off = bool(blocker)
            if blocker != self.agent.facts.firewall:
                self.agent.facts = structs.replace(self.agent.facts, firewall=blocker)
                self.told.set()

    def _set_image_folder(self, store: Path) -> None:
        """Record the image folder, whose disk is checked before a pull."""
        if store.is_dir() and store != self.images:  # it may be hidden by the sandbox
            self.images = store
            self.bell.plan()

    async def _write_status_loop(self) -> None:
        """Keep the status file up to date, independently of the hub connection."""
        while True:
            await _wait_for_either(
                self.told, self.learned, self.settings.pace.report_every
            )
            await asyncio.sleep(COALESCE)
            is_for_hub = self.told.is_set() or not self.learned.is_set()
            self.told.clear()
            self.learned.clear()
            self._write_status()
            if is_for_hub:
                self.unsent.set()

    async def _report(self) -> None:
        """Send a report to the hub after every change, and periodically."""
        while True:
            await _wait_for_either(
                self.unsent, self.link.fresh, self.settings.pace.report_every
            )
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
        self._refresh_facts()
        report = self.agent.report(
            counter=(self.counters.boot, self.counters.next()),
            instance=self.counters.instance,
            address=self.link.address,
            replicas=self._statuses(),
            neighbours=self.neighbourhood.site.neighbours(),
        )
        return await self.link.send_report(structs.replace(report, volumes=stored))

    async def _read_volumes(self) -> tuple[VolumeStatus, ...] | None:
        observed = self.agent.here
        return await self.volumes.read(
            self.agent.ledger.deployments,
            self.agent.places,
            observed.containers,
            activity=({each.id for each in observed.containers}, observed.statuses),
            now=boot_time(),
        )

    def _report_volumes(self) -> None:
        self.volumes.invalidate()
        self.told.set()

    def _forget_jobs_that_filled(self, removed: VolumeStatus) -> None:
        """Let one-time jobs run again, because the volume that they filled is gone."""
        deployment = self.agent.ledger.deployments.get(removed.deployment)
        workloads = deployment.workloads if deployment else ()
        for job in volumes.filling_jobs(workloads, removed.volume):
            self.work.runs.forget(removed.deployment, job)

    def _refresh_facts(self) -> None:
        """Read the device's facts again, or later if containers are being changed.

        With many open ports this takes 20 ms, which would delay a deploy.
        """
        if self.work.is_busy and self._has_read_facts:
            if self._facts_later is None:
                loop = asyncio.get_running_loop()
                self._facts_later = loop.call_later(FACTS_AFTER, self._report_facts)
            return
        if self._facts_later is not None:
            self._facts_later.cancel()
        self._facts_later, self._has_read_facts = None, True
        with suppress(EdgeError):  # keep the previous facts
            current = facts.read(self.images, self.work.ports)
            before = self.agent.facts
            current = structs.replace(
                current, trouble=before.trouble, firewall=before.firewall
            )
            self.agent.facts = facts.settled(before, current)

    def _report_facts(self) -> None:
        """Trigger a report, which reads the postponed facts."""
        self._facts_later = None
        self.told.set()

    def _statuses(self) -> tuple[ReplicaStatus, ...]:
        """Return the status of every replica assigned to this device."""
        statuses = self.work.statuses
        return (*statuses, *self.agent.intake.failed(statuses))

    async def _before_start(self, slot: Slot, container: str, note: str) -> None:
        self.endpoint.open()  # before the container connects to it
        await self.neighbourhood.admit(slot, container, note)
        await self.traffic.admit(slot, container)

    def _telemetry(self) -> Telemetry:
        self.endpoint.sweep(self.agent.ledger.deployments)
        self.endpoint.open()  # running containers are waiting for it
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

    async def _housekeeping(self) -> None:
        """Do periodic chores, and reconnect if the hub moved or documents were lost.

        A clock jump also reconnects, because documents may have been wrongly rejected.
        """
        while True:
            # Aligned with the health checks (`health`), so the device wakes up once.
            await asyncio.sleep(LINK_LOOK_EVERY - boot_time() % LINK_LOOK_EVERY)
            self._check_hotplug()
            self.runtime.logs.keep()
            self.agent.look_at_clock()
            self.neighbourhood.exchange.look(has_hub=self.link.is_connected)
            if learned := news.take(self.settings.run):
                self.link.learn(learned)
            needs_resend = self.agent.can_catch_up()
            if needs_resend:
                self.bell.look()
            if needs_resend or self.link.is_outdated:
                await self.link.reload()

    def _check_hotplug(self) -> None:
        """Report hotplugged devices, and wake the containers that wait for them."""
        if self.plugs.has_news():
            self.told.set()
            self.bell.look()

    def _surroundings(self) -> Surroundings:
        """Return the component that handles traffic to and from other devices."""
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

    def _build_reconciler(self) -> Work:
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
                admit=self._before_start,
                write_down=self.neighbourhood.write_down,
                dismiss=self.traffic.dismiss,
            )
        )

    def _status(self) -> dict[str, Any]:
        current = status.of(self.agent, self.link.state, self._statuses())
        current |= {"pid": os.getpid(), "site_view": self.neighbourhood.shown()}
        own = self.agent.facts
        current |= {"trouble": own.trouble, "firewall": own.firewall}
        return current | {"written_at": boot_time()}

    def _write_status(self) -> None:
        with suppress(OSError):  # the run folder is full; secrets matter more
            status.write(self.settings.run, self._status())


async def _wait_for_either(
    one: asyncio.Event, other: asyncio.Event | None, within: float
) -> None:
    """Return when one of the events is set, or after ``within`` seconds."""
    waiting = [asyncio.ensure_future(one.wait())]
    if other is not None:
        waiting.append(asyncio.ensure_future(other.wait()))
    try:
        await asyncio.wait(waiting, timeout=within, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for each in waiting:
            each.cancel()
