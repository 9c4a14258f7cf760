"""The two sides that reconciliation compares: desired replicas, actual containers.

A `Container` is rebuilt from Podman's list and labels at every observation; no
container state is stored elsewhere.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Literal

from msgspec import Struct, structs

from edge.model import Port, Workload
from edge.model.conditions import STOP_HOLD
from edge.model.folders import Folder
from edge.model.handovers import RunAttempts
from edge.names import DeploymentName, Slot, WorkloadName

HealthVerdict = Literal["starting", "healthy", "unhealthy"]
HoldEffect = Literal["blocks update", "blocks start", "stops"]
type DecryptNamedSecrets = Callable[[str, Iterable[str]], Mapping[str, bytes]]
"""Returns the values of these secrets of a deployment, by short name."""

STARTABLE_STATES = frozenset({"created", "configured", "initialized", "exited", "stopped"})
BLUE_KEY_SUFFIX = " elder"
"""Appended to a replica ID to identify the old (blue) replica in a blue-green rollout."""
TRANSIENT_STATES = frozenset({"stopping", "removing"})
"""Container states that end by themselves, unless the container's conmon process died."""


class JobAttempt(Struct, frozen=True, kw_only=True):
    """One attempt of a job run."""

    run: str
    """The run's name, such as ``night/backup@2026-12-18T02:00Z``. All its attempts share it."""
    number: int


class OtherRuns(Struct, frozen=True, kw_only=True):
    """The runs on a job's previous device that must not be repeated, besides successful ones."""

    failed: int = 0
    """The last run, if it failed with no retries left; identified as in `ReplicaStatus.ended`."""
    unsaved_until: int = 0
    """Runs that were scheduled up to this time may have finished before a power cut."""
    attempts: tuple[RunAttempts, ...] = ()
    """What the hub has passed on from other sites."""


class TriggerMessage(Struct, frozen=True, kw_only=True):
    """The message that triggers a function."""

    topic: str
    """The MQTT topic; "" for an HTTP request or a remote call."""
    payload: bytes
    request: bytes = b""
    """For an HTTP request: the line ``METHOD TARGET``, then a ``name: value`` line per header."""


class Seed(Struct, frozen=True, kw_only=True):
    """What one of a replica's volumes is filled with if it does not exist yet."""

    volume: str
    folder: Folder
    user: str = ""
    """The owner of the files; "" for the user of the replica's image."""
    is_shared: bool = False
    """Whether another workload writes to the volume, maybe as another user."""


class Blocker(Struct, frozen=True):
    """Why a replica is not updated, is not started, or is stopped."""

    code: str
    effect: HoldEffect
    reason: str
    """The message for users."""
    removes_containers: bool = False
    """Whether a running job is interrupted, and a service's containers are removed."""


class Replica(Struct, frozen=True, kw_only=True):
    """A replica that this device should run: the operator's workload, as assigned by the hub."""

    slot: Slot
    deployment: DeploymentName
    version: int
    workload: Workload
    term: int = 1
    secrets: str = ""
    """A digest of the names and versions of the replica's secrets, or "" if it has none."""
    secret_versions: Mapping[str, int] = {}
    """The version to use of each secret, by full name; empty for the newest versions."""
    site_values: Mapping[str, str] = {}
    """The values of the site's record that the container uses, by key."""
    template: Workload | None = None
    """With `site_values`: the workload with its placeholders, for filling in earlier values."""
    holds: tuple[Blocker, ...] = ()
    """Missing labels and secrets, and a site's stop; `node.reconcile.holds` adds the others."""
    held_at: int = 0
    """The revision whose program `workload` has, if this device's site is held; else 0."""
    starts_first: bool = False
    """Whether the old container keeps running until the new container is healthy."""
    stops_for_image_volumes: bool = False
    """Whether it stops first all the same, if it has volumes at its image's `VOLUME` paths."""
    has_baked: bool = False
    """Whether this revision has stayed healthy on this device for the required period."""
    unchanged: str = ""
    """The code of the replica's condition ``unchanged``, or "" for none."""
    is_blue: bool = False
    """Whether this is the old (blue) replica of a blue-green rollout, kept until the switch."""
    attempt: JobAttempt | None = None
    """For a job: the attempt that is due or running, or None."""
    inputs: tuple[str, ...] = ()
    """For a workflow step: the names of the earlier steps whose output it can read."""
    message: TriggerMessage | None = None
    """For a function: the message that triggered this run."""
    ended: int = 0
    """For a job: identifies the run that has already finished (see `ReplicaStatus.ended`)."""
    counts_from: int = 0
    """For a run-once job: the first earlier revision whose run counts for this one; 0 if none."""
    other_runs: OtherRuns = OtherRuns()
    fills_volume: bool = False
    """Whether this run-once job initialises a volume, and so must run on each new device."""
    must_repeat: bool = False
    """Whether a restore has undone the work that this run-once job did on other devices."""
    note: str | None = None
    """For an at-most-once job: the last attempt that any device started, or "" for none.

    It is None until a majority of the site's quorum members has confirmed the value to this device.
    """
    network_owner: Container | None = None
    """With ``network_from``: the running container whose network namespace this replica joins."""
    issued_at: float = 0.0
    """When an operator signed this revision, in seconds since the epoch."""
    scheduled_since: float = 0.0
    """When a job got its schedule, in seconds since the epoch."""
    seeds: tuple[Seed, ...] = ()
    """The seeds of the replica's volumes. `workload` has neither them nor their secrets."""

    def hold(self, effect: HoldEffect) -> Blocker | None:
        """Return the first hold with this effect."""
        return next((each for each in self.holds if each.effect == effect), None)

    @property
    def is_stopped(self) -> bool:
        """Return whether an operator has stopped the replica, at this site or at all."""
        return any(each.code == STOP_HOLD for each in self.holds)

    @property
    def waits_for(self) -> str:
        """Return why the replica cannot start yet, or "" if it can."""
        hold = self.hold("blocks start")
        return hold.reason if hold else ""

    @property
    def key(self) -> str:
        """Return the replica ID, plus a suffix for the old side of a blue-green rollout."""
        return f"{self.slot}{BLUE_KEY_SUFFIX}" if self.is_blue else self.slot

    @property
    def full_workload_name(self) -> str:
        return f"{self.deployment}/{self.workload.name}"

    @property
    def seeded_workload(self) -> Workload:
        """Return the workload with the seeds of its volumes, whose images the device needs too."""
        if not self.seeds:
            return self.workload
        return structs.replace(self.workload, seeds={e.volume: e.folder for e in self.seeds})

    @property
    def restarts_if_unhealthy(self) -> bool:
        return self.workload.health is None or self.workload.health.restart

    @property
    def is_at_most_once(self) -> bool:
        """Return whether this is an at-most-once replica, which Podman must not auto-restart."""
        return self.workload.failover == "strict"


def backup_helpers(replicas: Iterable[Replica]) -> Iterator[Replica]:
    """Yield a placeholder replica with the restic image for each replica that has backups.

    The placeholders never run. They only make the device pull that image and keep it.
    """
    for replica in replicas:
        if helper := replica.workload.backup_helper:
            yield structs.replace(replica, workload=helper, seeds=())


class Container(Struct, frozen=True, kw_only=True):
    """A snapshot of one Tutti container, from Podman and the kernel."""

    id: str
    name: str
    slot: Slot
    deployment: DeploymentName
    workload: WorkloadName
    version: int
    """The revision that created the container. Later revisions with the same spec reuse it."""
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
    """When the container started (Unix time). It is only used to tell restarts apart."""
    restart_pending: bool = False
    """Whether Podman's restart policy is about to restart the container."""
    exit_reason: str = ""
    """Why the container last exited, as a message for users, or "" if unknown."""
    last_exit_code: int | None = None
    """The code of that exit. Unlike `exit_code`, it is kept when Podman restarts the container."""
    has_failed_exec: bool = False
    """Whether that exit was a failure to start the container's command."""
    ports: tuple[Port, ...] = ()
    service_ports: tuple[Port, ...] = ()
    """The service ports (as ``host``) that lead to another port of the container."""
    address: str = ""
    """The container's IP address on its veth pair, or "" if it is on a Podman network."""
    host_name: str = ""
    """The container's hostname if the daemon manages its /etc/hosts, or else ""."""
    has_device_shell: bool = False
    """Whether the host's shell is mounted in the container, to export secrets as variables."""
    files: str = ""
    """The digest of the config files that the container has loaded."""
    attempt: JobAttempt | None = None
    """The job attempt that the container was created for, or None for a service."""
    exited_at: int = 0
    """When the container exited (Unix time), or 0 if it has not or a power cut stopped it."""
    disk_id: str = ""
    """The image that a virtual machine boots from."""
    mounted_ids: tuple[str, ...] = ()
    """The images that the container mounts."""
    volumes: tuple[str, ...] = ()
    """Podman's names of the persistent volumes at the `VOLUME` paths of the container's image."""
    named_volumes: frozenset[str] = frozenset()
    """The deployment's volumes that it mounts; empty if release 0.5.0 or earlier created it."""
    missing_devices: tuple[str, ...] = ()
    """The paths in /dev that were passed to the container, and no longer exist."""
    has_wrong_device: bool = False
    """Whether other hardware now has the device number of one of `missing_devices`."""

    @property
    def is_running(self) -> bool:
        """Return whether Podman lists the container as running and its process exists."""
        return self.state == "running" and self.is_alive

    @property
    def is_running_without_process(self) -> bool:
        """Return whether Podman lists the container as running although its process is gone."""
        return self.state in {"running", *TRANSIENT_STATES} and not self.is_alive

    @property
    def has_never_run(self) -> bool:
        """Return whether the container was created but never started."""
        return self.state in {"created", "configured"}

    @property
    def has_exited(self) -> bool:
        """Return whether Podman recorded the container's exit, so that `exit_code` is valid."""
        return bool(self.started_at and self.exited_at)

    @property
    def process_key(self) -> str:
        """Return a key that changes with every start of the container's process."""
        return f"{self.id[:12]}:{self.pid}:{self.started_at}"


class RuntimeSnapshot(Struct, frozen=True, kw_only=True):
    """The containers and images seen in Podman; ``foreign`` counts non-Tutti containers."""

    containers: tuple[Container, ...] = ()
    images: frozenset[str] = frozenset()
    """The keys (`edge.model.image_keys`) of the needed images that are in Podman's store."""
    used: frozenset[str] = frozenset()
    """The image IDs of all containers, including those that Tutti did not create."""
    foreign: int = 0
    with_podman_ports: frozenset[str] = frozenset()
    """The replicas on Podman's network, where two containers cannot publish the same port."""
    volume_paths: Mapping[str, tuple[str, ...]] = {}
    """Image ID → the `VOLUME` paths that the image declares, if any."""
