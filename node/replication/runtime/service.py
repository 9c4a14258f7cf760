"""Performs the coordinator's orders with Podman, the network and the replication process."""

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import Any

from msgspec.structs import replace

from edge.errors import ConfigError, EdgeError, RuntimeFailure, TemporaryError
from edge.model import ReplicaStatus
from edge.placement.volumes import named_volumes
from node.containers.podman_api import PodmanApi
from node.containers.stored_volumes import StoredVolume
from node.failover.loop import FailoverLoop
from node.lazy_service import OptionalService
from node.replication.engine import jobs
from node.replication.engine.jobs import Job, JobRequest, JobResult, Writer
from node.replication.model import orders, problem_codes
from node.replication.model.models import Snapshot, Unit
from node.replication.model.orders import DiskCheck, Order, OrderResult, ReceiveOrder, SendOrder
from node.replication.model.problem_codes import CodedError
from node.replication.rules import local_copy, standbys, tails
from node.replication.rules.sync_health import PROGRESS_INTERVAL
from node.replication.runtime import podman_volumes
from node.replication.runtime.backups import BackupRunner
from node.replication.runtime.coordinator import DataCoordinator
from node.replication.runtime.copy_times import CopyTimes
from node.replication.runtime.handshake import Session
from node.replication.runtime.link import LinkTracker
from node.replication.runtime.link_probe import LinkProbe
from node.replication.runtime.podman_volumes import LocalVolume, PodmanVolumes
from node.replication.runtime.point_monitor import PointMonitor
from node.replication.runtime.process import ReplicationProcess
from node.replication.runtime.role_changes import RoleChanger, staging_folder
from node.replication.runtime.tail_pruner import TailPruner
from node.runs import clock
from node.settings import Settings
lazy from node.backup.manager import BackupManager

HANDSHAKE_TIMEOUT = 15.0
ADMISSION_TIMEOUT = 3.0
"""Seconds for which a sync waits at a receiver that is not ready."""
ADMISSION_POLL_INTERVAL = 0.05
MAX_HANDSHAKES = 16
IDLE_TIMEOUT = 30.0
"""Idle seconds after which the replication process exits, on a device without any data role."""
REPORTS_PER_INTERVAL = 10


class FailedJobError(CodedError, RuntimeFailure):
    """A job of the replication process failed."""


class ReplicationService(OptionalService):
    """Performs the syncs and role changes that the rules order, and accepts incoming syncs."""

    def __init__(
        self,
        loop: FailoverLoop,
        settings: Settings,
        has_hub: Callable[[], bool],
        on_volumes_changed: Callable[[], None],
        load_backups: Callable[[], BackupManager],
    ) -> None:
        self._loop = loop
        self._agent = loop.agent
        self._times = CopyTimes(loop.store.disk, loop.store.run)
        self._on_volumes_changed = on_volumes_changed
        self._process = ReplicationProcess(settings.pause_folder, is_unit=settings.guard == "unit")
        api = PodmanApi(settings.podman, loop.agent.device.store_guard)
        self.volumes = PodmanVolumes(api, self._container_ids, loop.wakeup.set)
        self._tasks: set[asyncio.Task[None]] = set()
        self._handshakes = 0
        self._sockets: dict[str, list[socket.socket]] = {}
        """The connection and the job's socket of each unit's sync, to cancel it."""
        self._omitted: dict[str, set[str]] = {}
        self._idle_timer: asyncio.TimerHandle | None = None
        self.coordinator = DataCoordinator(
            loop=loop,
            driver=self,
            backups=BackupRunner(loop, self, load_backups),
            link=LinkTracker(LinkProbe(loop.wakeup.set), loop.store.disk),
            rng=SystemRandom(),
            has_hub=has_hub,
            report_every=settings.uplink_profile.report_every / REPORTS_PER_INTERVAL,
        )
        self.points = PointMonitor(self.coordinator, self.require, self.spawn, self._local_copies)
        self._pruner = TailPruner(self.coordinator, self.volumes, on_volumes_changed, self.require)

    def annotate(self, statuses: tuple[ReplicaStatus, ...]) -> tuple[ReplicaStatus, ...]:
        return self.coordinator.annotate(statuses)

    def stored_volumes(self) -> tuple[StoredVolume, ...] | None:
        self.points.check_if_due()
        stored = self.volumes.stored()
        if not self._pruner.is_watching and any(each.tail for each in stored or ()):
            self._pruner.is_watching = True
            self.spawn(self._pruner.watch())
        return stored

    def start(self, unit: Unit, order: Order) -> None:
        self.spawn(self._run_order(unit, order))

    def cancel(self, unit: Unit) -> None:
        for each in self._sockets.get(unit.id, ()):
            with suppress(OSError):  # it is closed already
                each.shutdown(socket.SHUT_WR if each.family == socket.AF_UNIX else socket.SHUT_RDWR)

    def accept(self, descriptor: int) -> None:
        """Handle a neighbour's connection; the caller closes its own descriptor."""
        if self._handshakes < MAX_HANDSHAKES:
            self._handshakes += 1
            self.spawn(self._admit(socket.socket(fileno=os.dup(descriptor))))

    @asynccontextmanager
    async def snapshot(self, folder: Path, slots: Iterable[str]) -> AsyncIterator[Path]:
        """Yield a temporary, crash-consistent copy of a volume that these replicas write to."""
        store = await self.volumes.store_folder()
        name = _new_backup_folder()
        slots = tuple(slots)
        job = jobs.BackupJob(volumes={"volume": str(folder)}, writers=self._writers(slots))
        try:
            request = JobRequest(store=str(store), name=name, job=job)
            result = await self._process.run(request, None, partial(self._note_pause, slots))
            if result.problem:
                advice = "stop the workload to back it up without a snapshot"
                raise ConfigError(f"cannot take a snapshot: {result.problem}; {advice}")
            for kind, example in result.omitted.items():
                advice = "remove them" if kind == "device files" else "stop the workload first"
                raise ConfigError(f"cannot back up {kind}, such as {example}; {advice}")
            yield store / name / jobs.DATA_FOLDER / "volume"
        finally:
            self._note_pause(slots, False)  # noqa: FBT003 - as the callback
            self.discard_folder(name)

    @asynccontextmanager
    async def export(self, job: jobs.ExportJob) -> AsyncIterator[Path]:
        """Yield a temporary folder with one volume of a copy or a restore point."""
        name = _new_backup_folder()
        try:
            if not (written := (await self.require(name, job)).volumes):
                raise ConfigError("that version does not have the volume; see `edgectl volumes`")
            yield await self.volumes.store_folder() / name / jobs.DATA_FOLDER / written[0].name
        finally:
            self.discard_folder(name)

    def discard_folder(self, name: str) -> None:
        """Delete one of the store's temporary folders in the background."""

        async def delete() -> None:
            await self.require(name, jobs.DeleteJob())

        self.spawn(delete())

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run work in the background; an exception becomes an event."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._end_task)
        return task

    def _end_task(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            self._agent.emit_event("failed", "replication", repr(error))
        if failure := self._process.failure:
            summary = f"cannot copy, move or snapshot volumes: {failure}"
            advice = f"edgectl logs --system {self._agent.device.name}"
            self._agent.problems.report("replication-process", summary, advice)
        else:
            self._agent.problems.resolve("replication-process")
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self._stop_if_unused)

    def _stop_if_unused(self) -> None:
        has_role = any(e.settings and e.record for e in self.coordinator.inputs.values())
        if self._process.failure:
            self.spawn(self._retry_process())
        elif not (has_role or self.points.has_points):
            self._process.stop_if_idle()

    async def _retry_process(self) -> None:
        """Run a job, so that the reported problem ends even if no other job follows."""
        with suppress(EdgeError):
            await self.require(jobs.POINTS_FOLDER, jobs.PointsJob())

    async def _admit(self, connection: socket.socket) -> None:
        """Read a neighbour's offer, and start a `ReceiveOrder` or refuse it."""
        is_accepted = False
        try:
            with suppress(OSError, EdgeError):
                async with asyncio.timeout(HANDSHAKE_TIMEOUT):
                    session = Session(self._agent, connection)
                    if refusal := await self._try_to_accept(session, await session.read_offer()):
                        await session.answer(refusal)
                    is_accepted = not refusal
        finally:
            self._handshakes -= 1
            if not is_accepted:
                connection.close()

    async def _try_to_accept(self, session: Session, offer: orders.SyncOffer) -> EdgeError | None:
        deadline = self._loop.clock() + ADMISSION_TIMEOUT
        while True:
            try:
                self.coordinator.accept(session.peer, offer, session)
            except EdgeError as error:
                if not isinstance(error, TemporaryError) or self._loop.clock() >= deadline:
                    return error
                await asyncio.sleep(ADMISSION_POLL_INTERVAL)
            else:
                return None

    async def _run_order(self, unit: Unit, order: Order) -> None:
        result = OrderResult(problem="an internal error occurred")
        try:
            result = await self._perform(unit, order)
        except (OSError, EdgeError) as error:
            result = OrderResult(
                problem=str(error) or "timed out", code=problem_codes.classify(error)
            )
        finally:
            for each in self._sockets.pop(unit.id, ()):
                each.close()
            self.coordinator.finish(unit, result)
        if result.code in problem_codes.NO_SPACE_CODES and not result.is_remote:
            await self._pruner.make_room_after_failure()

    async def _perform(self, unit: Unit, order: Order) -> OrderResult:
        match order:
            case SendOrder():
                return await self._send(unit, order)
            case ReceiveOrder():
                return await self._receive(unit, order)
            case _:
                return await self._perform_locally(unit, order)

    async def _perform_locally(self, unit: Unit, order: orders.LocalOrder) -> OrderResult:
        match order:
            case orders.CheckOrder():
                return OrderResult(check=await self.check(unit, order))
            case orders.CompareOrder():
                return await self._compare(unit, order)
            case orders.InspectOrder(move):
                if move:
                    await self.require(unit.key, jobs.RegroupJob(move.source, move.unit, move.rest))
                snapshot = (await self.require(unit.key, jobs.InspectJob())).snapshot
                return OrderResult(snapshot=snapshot, taken_at=self._recall_time(unit, snapshot))
            case orders.DeleteOrder(with_points):
                await self.require(unit.key, jobs.DeleteJob(with_points))
                return OrderResult()
            case _:
                return await self._change_role(unit, order)

    async def _change_role(self, unit: Unit, order: orders.RoleOrder) -> OrderResult:
        store = await self.volumes.store_folder()
        skipped = self.coordinator.tail_log.removed_numbers(unit.deployment)
        changer = RoleChanger(
            unit=unit, volumes=self.volumes, store=store, run_job=self.require, skipped=skipped
        )
        if isinstance(order, orders.PromoteOrder) and self.coordinator.has_tails:
            await self._make_room_for_points(unit)
        try:
            notes = await changer.perform(order)
        finally:
            self._on_volumes_changed()
        await self.volumes.listing()  # the next decision must see the new volumes
        return OrderResult(notes=tuple(notes))

    async def _make_room_for_points(self, unit: Unit) -> None:
        """Free the disk space that a copy's restore points need when the copy is promoted."""
        with suppress(EdgeError):  # the takeover matters more than the points
            needed = (await self.require(unit.key, jobs.CloneSizeJob())).needed_bytes
            await self._pruner.make_room(tails.MIN_FREE.size + tails.HEADROOM + needed)

    async def _compare(self, unit: Unit, order: orders.CompareOrder) -> OrderResult:
        local = podman_volumes.unit_volumes(await self.volumes.listing(), unit)
        folders = {name: each.folder for name, each in local.items()}
        job = jobs.CompareJob(folders, order.marker, order.snapshot.position)
        result = await self.require(unit.key, job)
        if not result.is_unchanged:
            return OrderResult(unsynced_for=result.unsynced_for)
        specs = tuple(each.spec for each in local.values())
        return OrderResult(snapshot=replace(order.snapshot, volumes=specs))

    async def _local_volumes(self, unit: Unit) -> dict[str, LocalVolume]:
        containers = [each for each in self._agent.observed.containers if each.slot in unit.slots]
        listing = await self.volumes.listing(is_fresh=not containers)
        mounted = [volume for each in containers for volume in each.volumes]
        return podman_volumes.unit_volumes(listing, unit, mounted)

    async def check(self, unit: Unit, order: orders.CheckOrder) -> DiskCheck:
        """Compare an original with its marker."""
        job = jobs.CheckJob(
            volumes={name: each.folder for name, each in (await self._local_volumes(unit)).items()},
            previous=order.previous,
            marker=order.marker,
            is_boot=order.is_boot,
        )
        result = await self.require(unit.key, job)
        return DiskCheck(order=order, sent=result.sent, base=result.base, emptied=result.emptied)

    async def _send(self, unit: Unit, order: SendOrder) -> OrderResult:
        local = await self._local_volumes(order.offer.snapshot.unit)
        created = {name: podman_volumes.volume_identity(each) for name, each in local.items()}
        omitted = {*unit.unmounted} - {*order.offer.snapshot.unit.unmounted}
        created |= {name: each for name, each in order.created.items() if name in omitted}
        if created != order.created:
            return OrderResult(created=created)
        if order.local:
            local = {name: each for name, each in local.items() if name not in order.local.exclude}
        if not local and order.offer.mode == "snapshot":
            return standbys.NO_VOLUMES
        snapshot = replace(
            order.offer.snapshot, volumes=tuple(each.spec for each in local.values())
        )
        order = replace(order, offer=replace(order.offer, snapshot=snapshot))
        if order.local:
            job = self._send_job(unit, order, local, os.urandom(32))
            result = await self._sync_locally(unit, job, order.offer, order.local)
            return self._describe_sync(unit, snapshot, result)
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT):
                session = await self._connect(unit, order.peer)
                answer = await session.make_offer(order.peer, order.offer)
        except (OSError, EdgeError) as error:
            return OrderResult(problem=_describe_connection_error(error), is_remote=True)
        if answer.refusal:
            is_refused = not answer.is_temporary
            return OrderResult(problem=answer.refusal, is_remote=True, is_refused=is_refused)
        job = self._send_job(unit, order, local, session.key("data"))
        result = await self._run_job(unit, job, session.connection)
        if job.mode == "final" and not result.problem:
            await self.require(unit.key, jobs.DeleteJob())  # makes room for the volumes' demotion
        return self._describe_sync(unit, snapshot, result)

    def _send_job(
        self, unit: Unit, order: SendOrder, local: dict[str, LocalVolume], key: bytes
    ) -> jobs.SendJob:
        return jobs.SendJob(
            peer=order.peer,
            key=key,
            volumes={name: each.folder for name, each in local.items()},
            mode=order.offer.mode,
            writers=self._writers(self._users(unit)),
            verify=order.verify,
            is_for_point=order.is_for_point,
            marker=order.marker,
            position=order.offer.snapshot.position,
            exclude=order.local.exclude if order.local else (),
            is_exact=order.offer.is_exact,
        )

    async def _sync_locally(
        self, unit: Unit, job: jobs.SendJob, offer: orders.SyncOffer, options: orders.LocalSync
    ) -> JobResult:
        """Sync to the device's own local copy, with both ends in the replication process."""
        await self.coordinator.backups.remove_stale_helpers()
        folder = await self.local_copy_folder(offer.snapshot.unit)
        receive = jobs.ReceiveJob(
            key=job.key,
            snapshot=offer.snapshot,
            copy_age=options.copy_age,
            needs_point=offer.needs_point and options.takes_points,
            takes_points=options.takes_points,
            sources=job.volumes,
            exclude=job.exclude,
        )
        request = JobRequest(store=str(folder.parent), name=folder.name, job=receive)
        sender, receiver = socket.socketpair()
        self._sockets[unit.id] = [sender, receiver]
        async with asyncio.TaskGroup() as tasks:
            receiving = tasks.create_task(self._process.run(request, receiver))
            receiving.add_done_callback(lambda _: receiver.close())
            result = await self._run_job(unit, job, sender)
            sender.close()
        return replace(result, is_remote=False)

    async def local_copy_folder(self, unit: Unit) -> Path:
        name = local_copy.folder_name(unit, await self._local_copies())
        return await self.volumes.store_folder() / name

    async def open_staging(self, unit: Unit) -> Path:
        name = staging_folder(unit)
        await self.points.note_staging()
        folder = await self.volumes.store_folder() / name
        if not folder.exists():  # the job must not trust the files of a partial restore
            await self.require(name, jobs.MarkJob(None))
        return folder

    async def clear_staging(self, unit: Unit) -> None:
        await self.require(staging_folder(unit), jobs.DeleteJob())

    async def seal_staging(self, unit: Unit) -> Snapshot:
        snapshot = (await self.require(staging_folder(unit), jobs.SealJob())).snapshot
        assert snapshot is not None  # noqa: S101 - or the job has failed
        return snapshot

    async def _local_copies(self) -> set[str]:
        store = await self.volumes.store_folder()
        return {each.name for each in store.glob(f"{local_copy.FOLDER_PREFIX}*")}

    def _describe_sync(self, unit: Unit, snapshot: Snapshot, result: JobResult) -> OrderResult:
        known = self._omitted.setdefault(unit.id, set())
        notes = tuple(
            f"not copied: {k}, such as {v}" for k, v in result.omitted.items() if k not in known
        )
        known.update(result.omitted)
        return OrderResult(
            problem=result.problem,
            code=result.code,
            is_remote=result.is_remote,
            has_pause_failed=result.has_pause_failed,
            snapshot=snapshot,
            taken_at=result.taken_at,
            notes=notes,
        )

    async def _connect(self, unit: Unit, device: str) -> Session:
        peer = self._loop.mesh.view.peers.get(device)
        if peer is None or peer.address is None:
            raise TemporaryError("cannot be reached directly")
        family = socket.AF_INET6 if ":" in peer.address[0] else socket.AF_INET
        self._sockets[unit.id] = [connection := socket.socket(family, socket.SOCK_STREAM)]
        session = Session(self._agent, connection)
        await asyncio.get_running_loop().sock_connect(connection, peer.address)
        return session

    async def _receive(self, unit: Unit, order: ReceiveOrder) -> OrderResult:
        session = order.connection
        assert isinstance(session, Session)  # noqa: S101 - from `_try_to_accept`
        self._sockets[unit.id] = [session.connection]
        await session.answer()
        job = jobs.ReceiveJob(
            key=session.key("data"),
            snapshot=replace(order.offer.snapshot, taken_at=0.0),
            copy_age=order.copy_age,
            needs_point=order.offer.needs_point,
            freezes_points=order.offer.freezes_points,
            is_exact=order.offer.is_exact,
        )
        result = await self._run_job(unit, job, session.connection)
        if result.snapshot and result.taken_at is not None:
            self._save_time(unit, result.snapshot, result.taken_at)
            self.spawn(self._prepare_takeover(unit))
        return OrderResult(
            problem=result.problem,
            code=result.code,
            is_remote=result.is_remote,
            snapshot=result.snapshot,
            taken_at=result.taken_at,
        )

    def _save_time(self, unit: Unit, copy: Snapshot, taken_at: float) -> None:
        self._times.save_boot_time(unit.key, copy, taken_at)
        inputs = self.coordinator.inputs[unit.id]
        # For ``strict`` replicas, the voters know whether the copy is current.
        if inputs.settings and inputs.failover == "available":
            self._times.keep_only({each.unit.key for each in self.coordinator.records.values()})
            wall = self._agent.device.clock() - (self._loop.clock() - taken_at)
            self._times.save_wall_time(unit.key, copy, wall, inputs.settings.max_lag)

    async def _prepare_takeover(self, unit: Unit) -> None:
        try:
            await self.require(unit.key, jobs.PrepareJob())
        except EdgeError as error:
            if not self._process.failure:  # that is reported as a problem of the device
                text = f"cannot prepare the restore points for a quick takeover: {error}"
                self._agent.emit_event("replication", unit.deployment, text)

    def _recall_time(self, unit: Unit, snapshot: Snapshot | None) -> float | None:
        """Return when a stored copy was current, in seconds since boot; None if that is unknown."""
        if snapshot is None or snapshot.is_damaged:
            return None
        if (taken_at := self._times.boot_time(unit.key, snapshot)) is not None:
            return taken_at
        now = self._loop.clock()
        wall = self._agent.device.clock()
        stored = self._times.wall_time(unit.key, snapshot)
        is_set = wall >= max(stored, self._agent.ledger.floor) and clock.is_clock_synchronised(now)
        return now - (wall - stored) if is_set and stored else None

    async def require(self, name: str, job: Job, store: Path | None = None) -> JobResult:
        """Run a job for one of the store's folders; raise `RuntimeFailure` if it fails."""
        store = store or await self.volumes.store_folder()
        request = JobRequest(store=str(store), name=name, job=job)
        if (result := await self._process.run(request)).problem:
            raise FailedJobError(result.problem, result.code)
        return result

    async def _run_job(self, unit: Unit, job: Job, connection: socket.socket) -> JobResult:
        request = JobRequest(
            store=str(await self.volumes.store_folder()),
            name=unit.key,
            job=job,
            progress_interval=PROGRESS_INTERVAL,
        )
        return await self._process.run(
            request,
            connection,
            on_pause=partial(self._note_pause, self._users(unit)),
            on_start=self._sockets[unit.id].append,
            on_progress=partial(self.coordinator.note_progress, unit),
        )

    def _note_pause(self, slots: Iterable[str], is_paused: bool) -> None:
        """Make health checks ignore failures while containers are paused."""
        until = float("inf") if is_paused else self._loop.clock()
        self._agent.paused_until.update(dict.fromkeys(slots, until))

    def _users(self, unit: Unit) -> set[str]:
        """Return a unit's replicas, and those of an outgoing revision that mount its volumes."""
        related = (each for each in self._agent.replicas() if each.deployment == unit.deployment)
        names = frozenset(unit.all_volumes)
        return {*unit.slots, *(e.slot for e in related if names & named_volumes(e.workload))}

    def _writers(self, slots: Iterable[str]) -> tuple[Writer, ...]:
        running = (each for each in self._agent.observed.containers if each.is_running)
        return tuple(Writer(each.id, each.pid) for each in running if each.slot in slots)

    def _container_ids(self) -> frozenset[str]:
        return frozenset(each.id for each in self._agent.observed.containers)


def _new_backup_folder() -> str:
    return f"{jobs.BACKUPS_FOLDER}/{os.urandom(8).hex()}"


def _describe_connection_error(error: OSError | EdgeError) -> str:
    if isinstance(error, OSError) and error.errno:
        return f"{standbys.UNREACHABLE} over TCP: {os.strerror(error.errno).lower()}"
    return str(error) or f"{standbys.UNREACHABLE} over TCP: timed out"
