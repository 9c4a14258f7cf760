"""The two things reconciling compares: a replica that should run, a container that is.

`Container` is rebuilt from what Podman shows, labels included, at every look; nothing
about a container is remembered elsewhere. Its *life* names one run of its process:
another process id or another start is another life, whoever started it.
"""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

from edge.model import Port, Workload
from edge.names import DeploymentName, Slot, WorkloadName

Verdict = Literal["starting", "healthy", "unhealthy"]

STARTABLE = frozenset({"created", "configured", "initialized", "exited", "stopped"})
ELDER = " elder"
"""Behind a slot: names the older one of its two copies."""
PASSING = frozenset({"stopping", "removing"})
"""States Podman leaves by itself, unless its container monitor died."""


class Attempt(Struct, frozen=True, kw_only=True):
    """One start of work that ends."""

    run: str
    """``night/backup@2026-12-18T02:00Z``, the same in every attempt."""
    number: int


class Message(Struct, frozen=True, kw_only=True):
    """What a function is run for."""

    topic: str
    """"" for one that came over HTTP, or with a call."""
    payload: bytes


class Replica(Struct, frozen=True, kw_only=True):
    """One replica this node should run, as signed and assigned."""

    slot: Slot
    deployment: DeploymentName
    version: int
    workload: Workload
    term: int = 1
    secrets: str = ""
    """Digest of the names and versions of its secrets, "" when it has none."""
    waits_for: str = ""
    """Why it must not be started yet, as a sentence; "" when it may."""
    starts_first: bool = False
    """Whether it may run beside the one it replaces until it is healthy."""
    is_proved: bool = False
    """Whether this version has proved itself here, as its rollout asks."""
    is_elder: bool = False
    """Whether it runs on beside the newer copy of its slot, until that is promoted."""
    rests: str = ""
    """Why it is not to run for now, as a sentence: its hours are over."""
    attempt: Attempt | None = None
    """Of work that ends: what is to be started, or runs; None while nothing is due."""
    inputs: tuple[str, ...] = ()
    """Steps before it in its run, which may have handed something on."""
    message: Message | None = None
    """What it is run for, if that is a message."""
    ended: int = 0
    """Of work that ends: what is over already, as in `edge.model.ReplicaStatus`."""
    fills_volume: bool = False
    """Of a one-time job: whether its run on another device does not count here."""
    note: str | None = None
    """Of a ``strict`` job: which attempt was begun last, wherever that was, "" for
    none; None until a majority of the voters said so under our lease."""
    issued_at: float = 0.0
    """When an operator signed this version, in seconds since the epoch."""

    @property
    def key(self) -> str:
        """Return what names it among all that this device runs."""
        return f"{self.slot}{ELDER}" if self.is_elder else self.slot

    @property
    def is_strict(self) -> bool:
        """Return whether it must never run twice, not even by Podman's own doing."""
        return self.workload.failover == "strict"


class Container(Struct, frozen=True, kw_only=True):
    """One container of ours, as Podman and the kernel show it at one moment."""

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
    """Podman's own word: created, running, exited, stopped, paused, …"""
    pid: int = 0
    is_alive: bool = False
    """Whether the kernel knows the process; Podman may say "running" without it."""
    exit_code: int = 0
    started_at: int = 0
    """Seconds since the epoch by the device's clock: tells runs apart, nothing else."""
    repair_pending: bool = False
    """Whether Podman's own restart policy is about to start it again."""
    ending: str = ""
    """How its last run ended, as people would say it; "" where none is known."""
    ports: tuple[Port, ...] = ()
    address: str = ""
    """Its own, by a cable of ours; "" where Podman gave it its network."""
    host_name: str = ""
    """What it calls itself, where its names are written by us."""
    has_device_shell: bool = False
    """Whether the device's shell is mounted in it, to set secret variables."""
    files: str = ""
    """What tells its manifest's files from others (`config_mounts.digest`)."""
    attempt: Attempt | None = None
    """Which attempt of which run it was made for; None for what runs for ever."""
    exited_at: int = 0
    """As `started_at`, 0 for none: a power cut leaves it so."""
    disk_id: str = ""
    """The image that a virtual machine boots from."""
    volumes: tuple[str, ...] = ()
    """Podman's names of its image volumes (`node.containers.stored_volumes`)."""

    @property
    def is_running(self) -> bool:
        """Return whether it runs, by Podman's word and the kernel's."""
        return self.state == "running" and self.is_alive

    @property
    def is_lost(self) -> bool:
        """Return whether Podman believes in a process the kernel does not know."""
        return self.state in {"running", *PASSING} and not self.is_alive

    @property
    def has_never_run(self) -> bool:
        """Return whether it was made and not started yet."""
        return self.state in {"created", "configured"}

    @property
    def has_ended(self) -> bool:
        """Return whether its last run ended by itself, and `exit_code` is of that."""
        return bool(self.started_at and self.exited_at)

    @property
    def life(self) -> str:
        """Return the name of this run of its process."""
        return f"{self.id[:12]}:{self.pid}:{self.started_at}"


class Sighting(Struct, frozen=True, kw_only=True):
    """What one look at the runtime showed; ``foreign`` containers are not ours."""

    containers: tuple[Container, ...] = ()
    images: frozenset[str] = frozenset()
    """Of the image IDs that were asked for, those that are here."""
    used: frozenset[str] = frozenset()
    """Image IDs that any container was made from, ours or not."""
    foreign: int = 0
    volume_paths: Mapping[str, tuple[str, ...]] = {}
    """Image ID → its `VOLUME` paths, for those of `images` that have any."""
