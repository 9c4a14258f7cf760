"""What the handler of a remote call (exec, logs…) gets: request, signers and container."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from edge.errors import ConfigError, TrustError
from edge.model import Value
from edge.remote import bodies
from edge.remote.bodies import (
    ListedBackup,
    ListedPoint,
    ListedVolume,
    MatchedFiles,
    PromoteVolumeRequest,
    ReadVersionRequest,
    VolumeRequest,
    VolumeVersion,
)
from edge.remote.permission import RemoteCallTarget
from node.containers import container_spec, stored_volumes
from node.containers.container_spec import HostSettings
from node.containers.log_counter import LogFileCounter
from node.containers.private_folders import PrivateFolders
from node.containers.replica import Container, Replica
from node.containers.runtime import Runtime
from node.desired.agent import Agent
from node.disk.journal_mapping import JournalMapping
from node.network.manager import NetworkManager
from node.reconcile.loop import Reconciler
from node.remote.stream import CallStream
lazy from edge.encryption.protocol import UnlockReply, UnlockRequest


class Copies(Protocol):
    """The device's copies of replicated volumes (`node.replication.runtime.calls`)."""

    def list_copies(self) -> Iterable[ListedVolume]:
        """Return each volume of the copies."""

    async def copy_folder(self, group: str, volume: str) -> Path:
        """Return the folder of a copy's volume, which a sync may change at any time."""

    async def list_points(self) -> tuple[ListedPoint, ...]:
        """Return each volume of the restore points, the oldest first."""

    def export(
        self,
        volume: VolumeRequest,
        version: VolumeVersion,
        steps: tuple[str, ...] = (),
        *,
        is_listing: bool = False,
    ) -> AbstractAsyncContextManager[Path]:
        """Yield a temporary folder with one volume of a copy or a restore point.

        With ``steps``, it has only that path. For a listing, its files have no contents.
        """

    async def delete_copy(self, volume: VolumeRequest) -> bool:
        """Delete the copy that contains a volume; return False if there is none."""

    def is_handing_over_volume(self, volume: VolumeRequest) -> bool:
        """Return whether a move, failover or promotion may drop what is written to a volume now."""

    def is_handing_over_replica(self, slot: str) -> bool:
        """Return the same for the volumes of a replica."""

    async def remove_files(
        self, folder: Path, pattern: str, *, is_dry_run: bool = False
    ) -> MatchedFiles:
        """Delete files from a volume's folder, without Podman."""

    async def restore_xattrs(self, staged: Path, folder: Path, *, has_top_folder: bool) -> None:
        """Copy the extended attributes of an extracted upload to a volume's folder."""

    async def promote(
        self, request: PromoteVolumeRequest, confirm: Callable[[], Awaitable[None]] | None = None
    ) -> str:
        """Make this device's version of a volume the original; return a line for the user.

        ``confirm`` is awaited just before the request's source replaces the data, and may raise.
        """

    async def back_up(self, volume: VolumeRequest) -> str:
        """Back up a volume's unit to its repository now, and return the snapshot's ID."""

    async def check_repository(self, volume: VolumeRequest) -> str:
        """Return why the backup repository of a volume's unit cannot be used, or ""."""

    def snapshot(self, folder: Path, slots: tuple[str, ...]) -> AbstractAsyncContextManager[Path]:
        """Yield a temporary, crash-consistent copy of a volume that these replicas write to."""


class Unlocking(Protocol):
    """The service of a locked device (`node.unlocking.locked`)."""

    def operator_requests(self) -> tuple[UnlockRequest, ...]: ...

    def accept_reply(self, reply: UnlockReply, by: str) -> bool: ...


class BackupReader(Protocol):
    """Reads one path of a backup (`node.backup.reading`)."""

    def list_files(self) -> AsyncGenerator[bytes]: ...

    def archive(self) -> AsyncGenerator[bytes]: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlerContext:
    """The parts of the device daemon that handlers of remote calls (exec, logs…) use."""

    agent: Agent
    runtime: Runtime
    host: HostSettings
    podman: str
    """The URL of Podman's API: ``unix:///run/podman/podman.sock``."""
    status: Callable[[], Mapping[str, object]]
    """Returns what `edge-node status` shows."""
    traffic: NetworkManager
    reconciler: Reconciler
    on_volumes_changed: Callable[[], None]
    """Called after a call that may have created or removed a volume."""
    reboot: Callable[[RemoteCall, CallStream], Awaitable[None]]
    """Handles ``reboot``, which needs the layers above this one."""
    network_trial: Callable[[RemoteCall, CallStream], Awaitable[None]]
    """Handles ``network-trial`` and ``network-check``, which need the layers above this one."""
    copies: Callable[[], Copies]
    """Loads the replication code, which needs the layers above this one."""
    has_copies: Callable[[], bool]
    """Returns False if the device certainly has no copy, so that nothing needs to be loaded."""
    open_backup: Callable[[ReadVersionRequest], AbstractAsyncContextManager[BackupReader]]
    unlocking: Callable[[], Unlocking]
    """May be called only while the device is locked."""
    failure_log: Path
    """The file with the log of the last failed upgrade."""
    log_counter: LogFileCounter = field(default_factory=LogFileCounter)
    require_report: Callable[[], None] = lambda: None
    """Has the status and the events sent now, also those that would wait for a summary."""
    list_backups: Callable[[], Iterable[ListedBackup]] = tuple
    pause_folder: Path | None = None
    """The folder that is locked while containers are paused for a snapshot."""
    podman_store: Callable[[], str] = str
    """Returns Podman's storage folder as last known, or ""."""
    journal: JournalMapping | None = None
    private_folders: PrivateFolders = field(default_factory=PrivateFolders)
    helper_containers: set[str] = field(default_factory=set)
    """Names of the helper containers that are copying volumes now."""
    staging_folders: set[str] = field(default_factory=set)
    """Names of the folders in which uploads to containers are being staged now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteCall:
    """An operator's remote command (exec, logs…) that has been verified and authorised."""

    name: str
    body: str
    operators: str
    """The names of the operators who signed it, for messages."""
    context: HandlerContext
    target_container: Container | None = None
    may_access: Callable[[RemoteCallTarget], bool] = lambda _: False
    """Returns whether the operators who signed the call may access a given workload."""
    access_error: Callable[[], TrustError | None] = lambda: None
    """Returns why the operators are no longer allowed to make this call, or None."""

    @property
    def container(self) -> Container:
        """Return the container that the call targets."""
        assert self.target_container is not None  # noqa: S101 - set for calls that need one
        return self.target_container

    def may_access_volume(self, deployment: str, volume: str) -> bool:
        wanted = VolumeRequest(deployment=deployment, volume=volume)
        return self.may_access(workload_to_authorize_volume(self.context, wanted))

    def decode_body[RequestT: Value](self, body_type: type[RequestT]) -> RequestT:
        """Decode the request body; raise `WireError` if it has another type."""
        return bodies.decode_request_body(self.body, body_type)


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlerSpec:
    """The handler of one kind of remote call (such as exec), and how it is authorised."""

    serve: Callable[[RemoteCall, CallStream], Awaitable[None]]
    targets_container: bool = True
    """Whether the request names a replica, which the operator must be allowed to access.

    Calls about the device itself need an operator with unrestricted permissions.
    """
    targets_job: bool = False
    """Whether the request names a job, which may not have a container yet."""
    targets_host: bool = False
    """Whether the call needs an operator with host access to this device."""
    volume: type[VolumeRequest] | None = None
    """The request type if the remote call targets a volume, or else None."""
    filters_by_scope: bool = False
    """Whether any operator may make the call, and sees only the results they may access."""
    serves_locked: bool = False
    """Whether the call also works while Podman's store is locked, or lacks its encryption."""


def find_container(context: HandlerContext, slot: str) -> Container:
    """Return a replica's container on this device; the newer one if there are two."""
    matches = [each for each in context.agent.observed.containers if each.slot == slot]
    if not matches:
        name = context.agent.device.name
        raise ConfigError(f"cannot find a container of {slot} on {name}; it may not have run yet")
    return max(matches, key=lambda each: (each.is_running, each.version, each.term))


def workload_to_authorize_job(context: HandlerContext, slot: str) -> RemoteCallTarget:
    """Return a job's deployment and workload, for checking an operator's permission to run it."""
    for replica in context.agent.replicas():
        if replica.slot == slot:
            return RemoteCallTarget(deployment=replica.deployment, workload=replica.workload)
    name = context.agent.device.name
    raise ConfigError(f"cannot run {slot} on {name}: the job is not assigned to that device")


def workload_to_authorize_container(
    context: HandlerContext, container: Container
) -> RemoteCallTarget | None:
    """Return a container's deployment and workload, for checking an operator's permissions.

    Returns None if the container's revision is unknown.
    """
    replicas = (*context.agent.replicas(), *context.agent.blue_replicas())
    for replica in replicas:
        if container_spec.spec_digest(replica, context.host) == container.spec:
            return RemoteCallTarget(deployment=replica.deployment, workload=replica.workload)
    revision = context.agent.revisions.get((container.deployment, container.version))
    if revision is None:
        return None
    for workload in revision.workloads:
        if workload.name == container.workload:
            return RemoteCallTarget(deployment=container.deployment, workload=workload)
    return None


def assigned_replicas(context: HandlerContext) -> tuple[Replica, ...]:
    """Return the replicas assigned to this device, including those waiting for a lease."""
    agent = context.agent
    return (*filter(None, map(agent.replica, agent.assigned)), *agent.blue_replicas())


def replicas_using_volume(context: HandlerContext, volume: VolumeRequest) -> tuple[Replica, ...]:
    """Return this device's replicas that mount a volume, whether or not they are running."""
    replicas = (each for each in assigned_replicas(context) if each.deployment == volume.deployment)
    return tuple(e for e in replicas if any(v.source == volume.volume for v in e.workload.volumes))


def workload_to_authorize_volume(
    context: HandlerContext, volume: VolumeRequest
) -> RemoteCallTarget:
    """Return the most privileged workload that uses a volume, for checking permissions."""
    workloads = [each.workload for each in replicas_using_volume(context, volume)]
    deployment = volume.deployment
    name = volume.volume
    replicas = (each for each in assigned_replicas(context) if each.deployment == deployment)
    workloads += [
        e.workload for e in replicas if stored_volumes.is_image_volume_of_replica(name, e.slot)
    ]
    subjects = (RemoteCallTarget(deployment=deployment, workload=e) for e in (None, *workloads))
    return max(subjects, key=lambda each: each.needs_host_access)
