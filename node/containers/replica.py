"""The two sides that reconciliation compares: desired replicas, actual containers.

A `Container` is rebuilt from Podman's list and labels at every observation; no
container state is stored elsewhere.
"""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

from edge.model import Port, Workload
from edge.names import DeploymentName, Slot, WorkloadName

HealthVerdict = Literal["starting", "healthy", "unhealthy"]

STARTABLE_STATES = frozenset({"created", "configured", "initialized", "exited", "stopped"})
BLUE_GREEN_OLD_KEY_SUFFIX = " elder"
"""Appended to a replica ID to identify the old (blue) side of a blue-green rollout."""
TRANSIENT_STATES = frozenset({"stopping", "removing"})
"""States that Podman leaves by itself, unless the container's conmon died."""


class JobAttempt(Struct, frozen=True, kw_only=True):
    """One attempt of a job run."""

    run: str
    """``night/backup@2026-12-18T02:00Z``, the same in every attempt."""
    number: int


class TriggerMessage(Struct, frozen=True, kw_only=True):
    """The message that triggers a function."""

    topic: str
    """The MQTT topic; "" for an HTTP request or a remote call."""
    payload: bytes


class Replica(Struct, frozen=True, kw_only=True):
    """A replica that this device should run: the operator's workload, as assigned by the hub."""

    slot: Slot
    deployment: DeploymentName
    version: int
    workload: Workload
    term: int = 1
    secrets: str = ""
    """Digest of the names and versions of its secrets, "" when it has none."""
    waits_for: str = ""
    """Why it cannot start yet, as a message for users; "" if it can."""
    starts_first: bool = False
    """Whether it may run next to the replica it replaces until it is healthy."""
    has_baked: bool = False
    """Whether this revision has stayed healthy on this device for the required period."""
    is_blue: bool = False
    """Whether it is the old (blue) replica, kept until the new one is promoted."""
    pause_reason: str = ""
    """Why it is paused outside its active hours, as a message for users."""
    attempt: JobAttempt | None = None
    """For a job: the attempt that is due or running, or None."""
    inputs: tuple[str, ...] = ()
    """For a workflow step: the earlier steps whose output it can read."""
    message: TriggerMessage | None = None
    """For a function: the message that triggered this run."""
    ended: int = 0
    """For a job: the run that has already finished, as in `ReplicaStatus.ended`."""
    fills_volume: bool = False
    """For a one-time job: whether it must run here even if it ran on another device."""
    note: str | None = None
    """For an at-most-once job: the last attempt started on any device, "" for none.

    None until a majority of the lease quorum has confirmed it under this device's lease.
    """
    issued_at: float = 0.0
    """When an operator signed this revision, in seconds since the epoch."""

    @property
    def key(self) -> str:
        """Return the replica ID, plus a suffix for the old side of a blue-green rollout."""
        return f"{self.slot}{BLUE_GREEN_OLD_KEY_SUFFIX}" if self.is_blue else self.slot

    @property
    def is_at_most_once(self) -> bool:
        """Return whether this is an at-most-once replica, which Podman must not auto-restart."""
        return self.workload.failover == "strict"


class Container(Struct, frozen=True, kw_only=True):
    """A snapshot of one Tutti container, from Podman and the kernel."""

    id: str
    name: str
    slot: Slot
    deployment: DeploymentName
    workload: WorkloadName
    version: int
    """The revision that created it; a later one with the same `spec` keeps it."""
    term: int
    spec: str
    image_id: str
    state: str
    """Podman's state: created, running, exited, stopped, paused, …"""
    pid: int = 0
    is_alive: bool = False
    """Whether the process exists; Podman can report "running" when it does not."""
    exit_code: int = 0
    started_at: int = 0
    """Seconds since the epoch by the device's clock; only used to distinguish starts."""
    restart_pending: bool = False
    """Whether Podman's own restart policy is about to start it again."""
    exit_reason: str = ""
    """Why it last exited, as a message for users; "" if unknown."""
    ports: tuple[Port, ...] = ()
    address: str = ""
    """Its veth address; "" if it is on a Podman network."""
    host_name: str = ""
    """Its hostname, if the daemon manages its /etc/hosts."""
    has_device_shell: bool = False
    """Whether the device's shell is mounted in it, to set secret variables."""
    files: str = ""
    """The digest of its config files (`config_mounts.config_files_digest`)."""
    attempt: JobAttempt | None = None
    """The job attempt that it was created for; None for a service."""
    exited_at: int = 0
    """Like `started_at`; 0 if it has not exited, or was stopped by a power cut."""
    disk_id: str = ""
    """The image that a virtual machine boots from."""
    volumes: tuple[str, ...] = ()
    """Podman's names of its image volumes (`node.containers.stored_volumes`)."""

    @property
    def is_running(self) -> bool:
        """Return whether both Podman and the kernel report it as running."""
        return self.state == "running" and self.is_alive

    @property
    def is_running_without_process(self) -> bool:
        """Return whether Podman lists the container as running although its process is gone."""
        return self.state in {"running", *TRANSIENT_STATES} and not self.is_alive

    @property
    def has_never_run(self) -> bool:
        """Return whether it was created but never started."""
        return self.state in {"created", "configured"}

    @property
    def has_exited(self) -> bool:
        """Return whether it exited normally, so that `exit_code` is valid."""
        return bool(self.started_at and self.exited_at)

    @property
    def process_key(self) -> str:
        """Return a key that changes with every start of the container's process."""
        return f"{self.id[:12]}:{self.pid}:{self.started_at}"


class RuntimeSnapshot(Struct, frozen=True, kw_only=True):
    """The containers and images seen in Podman; ``foreign`` counts non-Tutti containers."""

    containers: tuple[Container, ...] = ()
    images: frozenset[str] = frozenset()
    """The requested image IDs that are present."""
    used: frozenset[str] = frozenset()
    """Image IDs that any container was made from, ours or not."""
    foreign: int = 0
    volume_paths: Mapping[str, tuple[str, ...]] = {}
    """Image ID → its `VOLUME` paths, for those of `images` that have any."""
