"""Open this to change what an operator may ask for: the shapes inside a deployment.

Everything here is already resolved and validated: sizes in bytes, times in seconds,
images pinned to digests. `edge.manifest` makes these from what a person wrote; the
same shapes are signed, travel, and are read back by every device.
Defaults are the hardened ones; a field that weakens one is therefore always visible in
the signed bytes, because defaults are not written. A new field has a `Since`.
"""

from typing import Annotated, Literal

from msgspec import Meta

from edge.model.jobs import JobStatus
from edge.model.signals import SIGNALS as SIGNALS
from edge.model.value import Since as Since
from edge.model.value import Value as Value
from edge.names import (
    Counter,
    Digest,
    KeyText,
    Labels,
    Name,
    Seconds,
    ServiceName,
    Short,
    SlotName,
    Text,
)

MIB = 1024 * 1024
MESSAGE_MAX = 256 * 1024
"""Bytes of a message that a function is run for."""
QEMU_MEMORY = 96 * MIB  # what a virtual machine takes beside its guest's own

Failover = Literal["available", "strict", "none"]
Rejoin = Literal["keep_original", "keep_taker", "keep_longest"]
Network = Literal["bridge", "host", "none"]
Protocol = Literal["tcp", "udp"]
LogPlace = Literal["disk", "memory"]
Publish = Literal["node", "site"]
Reach = Literal["site", "fleet"]
PortNumber = Annotated[int, Meta(ge=1, le=65535)]
Bytes = Annotated[int, Meta(ge=0, le=2**53 - 1)]
Words = Annotated[tuple[Text, ...], Meta(max_length=256)]
Environment = Annotated[dict[Short, Text], Meta(max_length=256)]
FILE_MAX, FILES_MAX = 64 * 1024, 128 * 1024
"""Bytes of one file beside a manifest, and of all of a workload."""
FileText = Annotated[str, Meta(max_length=FILE_MAX)]


class PlatformImage(Value, frozen=True):
    """One architecture of an image: its manifest digest and image ID.

    The digest stands for an ID that nobody asked for (`edge.placement.platforms`).
    """

    architecture: Short
    manifest: Digest
    image_id: Digest


class Image(Value, frozen=True):
    """An image pinned for good: saving and loading changes a manifest, not the ID.

    ``reference`` is ``registry/repository``, without tag or digest; ``tag`` is what
    the person wrote, for display only; ``digest`` is what the registry answers to.
    """

    reference: Short
    digest: Digest
    platforms: tuple[PlatformImage, ...]
    tag: Short = ""

    @property
    def pinned(self) -> str:
        """Return the name to pull: ``registry/repository@sha256:…``."""
        return f"{self.reference}@{self.digest}"


class Port(Value, frozen=True):
    """A published port; ``host`` is the device's, ``container`` inside."""

    host: PortNumber
    container: PortNumber
    protocol: Protocol = "tcp"
    address: Short = ""


class Serve(Value, frozen=True):
    """A port that containers answer on, under their workload's name."""

    port: PortNumber
    protocol: Protocol = "tcp"


class Volume(Value, frozen=True):
    """A folder kept outside the container.

    ``source`` is a volume's name, or a path on the device when it begins with ``/``.
    """

    source: Text
    target: Text
    read_only: bool = False
    size: Annotated[Bytes, Since(9, called="disk")] = 0
    """Bytes of the disk that it is to a virtual machine."""


class Tmpfs(Value, frozen=True):
    """A folder in the container that is kept in memory, and empty at each start."""

    target: Text
    size: Bytes = 0
    """Bytes; 0: as much as the container may have of memory."""
    mode: Annotated[int, Meta(ge=0, le=0o7777)] = 0
    """Permissions; 0: 1777, as /tmp has them."""
    exec: bool = False
    """Whether programs in it may be run."""


class Ulimit(Value, frozen=True):
    """One limit of setrlimit(2); -1 is unlimited."""

    soft: Annotated[int, Meta(ge=-1, le=2**53 - 1)]
    hard: Annotated[int, Meta(ge=-1, le=2**53 - 1)]


class Resources(Value, frozen=True):
    """Limits; 0 means none, except for ``pids``. The kernel holds all but the last."""

    memory: Bytes = 0
    """Bytes."""
    cpus: Annotated[float, Meta(ge=0, le=4096)] = 0.0
    """Cores; 0.25 is a quarter of one."""
    pids: Annotated[int, Meta(ge=1, le=2**22)] = 256
    """Processes and threads; a fork bomb stops here."""
    ephemeral_storage: Annotated[Bytes, Since(4)] = 0
    """Bytes it may write outside of its volumes; its device counts them."""


class Log(Value, frozen=True):
    """How much is kept of what a container writes to its output, and where."""

    keep: LogPlace = "disk"
    """Memory spares flash, and is empty after a restart of the device."""
    size: Bytes = MIB
    """Bytes; the oldest lines go first."""


class Health(Value, frozen=True):
    """How to tell that a replica works; exactly one of http, tcp, command is set."""

    http: Text = ""
    """``http://:80/healthz``; an empty host is the container itself."""
    tcp: Short = ""
    """``:80`` or ``host:port``."""
    command: Words = ()
    every: Annotated[float, Meta(ge=0.1, le=86400)] = 10.0
    timeout: Annotated[float, Meta(ge=0.1, le=3600)] = 2.0
    start_period: Seconds = 0.0
    """Seconds after a start in which failures do not count."""
    fail_after: Annotated[int, Meta(ge=1, le=1000)] = 3
    """Failures in a row that make a replica unhealthy."""


class Security(Value, frozen=True):
    """What is given back of what was taken away; empty is fully hardened."""

    capabilities: Words = ()
    """Kernel capabilities to keep, without ``CAP_``; all others are dropped."""
    privileges: bool = False
    """Whether set-uid programs may gain privileges (no-new-privileges off)."""
    seccomp: bool = True
    read_only: bool = False
    """Whether the container's own root file system is read-only (a hardening)."""


class Hours(Value, frozen=True):
    """When something runs that is not always needed."""

    opens: Short
    """Five fields as in crontab(5)."""
    lasts: Seconds
    zone: Short = "UTC"
    """A name of the IANA time zone database."""


class Scale(Value, frozen=True):
    """How many replicas load may call for, and how much load one is meant for."""

    max: Annotated[int, Meta(ge=1, le=10_000)]
    cpu: Annotated[int, Meta(ge=1, le=99)]
    """Percent of a replica's own `Resources.cpus`."""


class Run(Value, frozen=True):
    """When work that ends is started, and how often it is tried.

    Without any cause it is run once for each version.
    """

    at: Short = ""
    """Five fields as in crontab(5)."""
    zone: Short = "UTC"
    """A name of the IANA time zone database."""
    spread: Seconds = 0.0
    """Seconds over which the devices' starts are spread, each at its own moment."""
    late: Annotated[float, Meta(ge=0, le=31 * 86_400)] = 3600.0
    """Seconds after its time at which a missed one may still begin."""
    called: bool = False
    """Whether only an operator's call starts it."""
    topic: Text = ""
    """Each message there starts it: ``mqtt://broker/press/+/done``."""
    http: Annotated[int, Meta(ge=0, le=65535)] = 0
    """Each POST to this port starts it; 0 for none."""
    retries: Annotated[int, Meta(ge=0, le=100)] = 0
    """Further starts after a failure, a time-out or an interruption."""
    timeout: Annotated[float, Meta(ge=1, le=7 * 86_400)] = 3600.0
    """Seconds until it is stopped, and has failed."""
    http_private: Annotated[bool, Since(10)] = False
    """Whether `http` is a port under its name, as manifests say, or its device's."""

    @property
    def is_once(self) -> bool:
        """Return whether it is run once for each version."""
        return not (self.at or self.called or self.is_function)

    @property
    def is_function(self) -> bool:
        """Return whether it is run once for each message."""
        return bool(self.topic or self.http)


class Workload(Value, frozen=True):
    """One container definition in a deployment."""

    name: Name
    image: Image
    replicas: Annotated[int, Meta(ge=0, le=10_000)] = 0
    """How many copies in the fleet; 0 when ``every`` is set."""
    every: Annotated[Short, Since(8, values=("site",))] = ""
    """``key=value``: one copy on every device that carries the label; ``*``: on all;
    ``site``: one in each site, on any of its devices."""
    failover: Failover = "none"
    rejoin: Rejoin = "keep_longest"
    """Which copy stays when a device that was taken for dead is back."""
    lease: Annotated[float, Meta(ge=3, le=3600)] = 8.0
    """Seconds a ``strict`` replica may run on one round of grants."""
    require: Labels = {}
    """Labels a device must carry, ``fact.`` ones included."""
    prefer: Labels = {}
    """Labels that make a device the better choice."""
    sites: Annotated[tuple[Name, ...], Meta(max_length=256)] = ()
    """Sites it may run at; empty means any."""
    command: Words = ()
    entrypoint: Words = ()
    env: Environment = {}
    user: Short = ""
    working_folder: Text = ""
    network: Network = "bridge"
    ports: Annotated[tuple[Port, ...], Meta(max_length=128)] = ()
    volumes: Annotated[tuple[Volume, ...], Meta(max_length=64)] = ()
    devices: Annotated[Words, Since(3, text=":/")] = ()
    """Devices such as ``/dev/video0``, passed through (`edge.placement.devices`)."""
    secrets: Annotated[dict[Name, Text], Meta(max_length=64), Since(8, text="$")] = {}
    """Secret's short name → file in the container (``/run/secrets/token``), or the
    variable that has it (``$TOKEN``)."""
    resources: Resources = Resources()
    security: Security = Security()
    health: Health | None = None
    init: bool = True
    """Whether a tiny init reaps zombies and passes signals on."""
    stop_signal: Short = ""
    stop_after: Annotated[float, Meta(ge=0, le=3600)] = 10.0
    """Seconds between the stop signal and SIGKILL."""
    takers: Annotated[int, Meta(ge=0, le=100)] = 2
    """How many stand-ins hold this workload's secrets."""
    tmpfs: Annotated[tuple[Tmpfs, ...], Meta(max_length=64), Since(3)] = ()
    shm_size: Annotated[Bytes, Since(3)] = 0
    """Bytes of ``/dev/shm``; 0: the usual 64 MB."""
    ulimits: Annotated[dict[Short, Ulimit], Meta(max_length=32), Since(3)] = {}
    """Limits of its processes, by their names in Docker: ``nofile``, ``memlock``, …"""
    sysctls: Annotated[dict[Short, Short], Meta(max_length=32), Since(8)] = {}
    """Settings of the kernel for its own network and shared memory."""
    groups: Annotated[tuple[Short, ...], Meta(max_length=64), Since(3)] = ()
    """Further groups of its user: names inside the container, or numbers."""
    hostname: Annotated[Short, Since(3)] = ""
    hosts: Annotated[dict[Short, Short], Meta(max_length=64), Since(8)] = {}
    """Names that it finds in /etc/hosts → addresses, beside those of services."""
    log: Annotated[Log | None, Since(5)] = None
    """None: as `Log` says where nothing is said."""
    telemetry: Annotated[bool, Since(5)] = False
    """Whether it may publish figures of its own, over a socket in the container."""
    serves: Annotated[tuple[Serve, ...], Meta(max_length=128), Since(6)] = ()
    aliases: Annotated[tuple[Short, ...], Meta(max_length=16), Since(8)] = ()
    """Further names under which others of its deployment call it."""
    calls: Annotated[tuple[ServiceName, ...], Meta(max_length=256), Since(6)] = ()
    """Workloads of other deployments that it calls: ``shop/db``."""
    accepts: Annotated[tuple[ServiceName, ...], Meta(max_length=256), Since(6)] = ()
    """Workloads of other deployments that may call it: ``reports/daily``."""
    files: Annotated[dict[Text, FileText], Meta(max_length=64), Since(7)] = {}
    """File in the container → what is in it. Signed, and not secret."""
    reload: Annotated[Short, Since(7)] = ""
    """The signal after which its program reads `files` again; "": a new container."""
    values: Annotated[tuple[Short, ...], Meta(max_length=64), Since(7)] = ()
    """Labels that stand in `env` and `files` as ``@{label}``."""
    publish: Annotated[Publish, Since(6)] = "node"
    """Where `ports` answer: on devices with a replica, or on all of their site."""
    reach: Annotated[Reach, Since(6)] = "site"
    """From where it may be called, by those who may at all."""
    run: Annotated[Run | None, Since(8)] = None
    """Set for work that ends; None: it is to run for ever."""
    needs: Annotated[tuple[Short, ...], Meta(max_length=64), Since(8)] = ()
    """Workloads of this deployment that it waits for (`edge.runs.needs`)."""
    hours: Annotated[Hours | None, Since(8)] = None
    """None: always."""
    scale: Annotated[Scale | None, Since(9)] = None
    """Where set, `replicas` is the least number, and the hub may add to it."""
    disk: Annotated[Image | None, Since(9)] = None
    """What a virtual machine boots from; `image` is QEMU's then."""

    @property
    def images(self) -> tuple[Image, ...]:
        """Return all that a device fetches for it."""
        return (self.image, self.disk) if self.disk else (self.image,)

    @property
    def reserved(self) -> int:
        """Return the bytes of memory a device sets aside for it.

        That is its limit, which what it keeps in memory counts into; without one, the
        sizes that are given for that. A log in memory counts into no limit.
        """
        kept = sum(each.size for each in self.tmpfs) + self.shm_size
        log = self.log.size if self.log and self.log.keep == "memory" else 0
        return (self.resources.memory or kept) + log + QEMU_MEMORY * bool(self.disk)


class ReplicaPlace(Value, frozen=True):
    """One replica as the hub assigns it: the slot, at which revision, which term."""

    slot: Annotated[SlotName, Since(8, text="~")]
    deployment: Name
    workload: Name
    version: Counter
    term: Counter = 1
    ended: Annotated[Counter, Since(8)] = 0
    """Of work that ends: what is over already, as in `ReplicaStatus`."""


ReplicaState = Literal[
    "waiting",
    "pulling",
    "starting",
    "running",
    "backing-off",
    "stopping",
    "failed",
    "ready",
    "done",
    "unknown",
]
"""``ready`` is work that waits for its time, ``done`` what ran well. The last one is
for what a newer device says and this program has no word for."""


WELL = frozenset({"running", "ready", "done"})
"""States in which a healthy replica is as it should be."""


class ReplicaStatus(Value, frozen=True):
    """One replica as its node sees it."""

    slot: Annotated[SlotName, Since(8, text="~")]
    deployment: Name
    workload: Name
    version: Counter
    state: Annotated[ReplicaState, Since(8, values=("ready", "done"))]
    term: Counter = 1
    healthy: bool = False
    since: Seconds = 0.0
    """Seconds since the epoch, by the device's clock, of the last change."""
    restarts: Counter = 0
    proved: bool = False
    """Whether this version has been healthy here for as long as its rollout asks."""
    reason: Text = ""
    """Why it is not running or not healthy; a sentence for people."""
    ended: Annotated[Counter, Since(8)] = 0
    """Of work that ends, its last run that is over: the version where each has one,
    else the moment that was due, in seconds since the epoch; 0 for none."""
    job: Annotated[JobStatus | None, Since(9)] = None


class VolumeStatus(Value, frozen=True):
    """One volume that exists on a device."""

    deployment: Name
    volume: Name
    slot: Short = ""
    """The replica that used it last, "" if that is unknown."""
    from_image: bool = False
    """Whether an image's ``VOLUME`` created it; then it belongs to ``slot`` alone."""
    replaced: bool = False
    """Whether ``slot`` has a container on this device that does not mount it."""


class Facts(Value, frozen=True):
    """What a device is, as it says itself; never selects secrets."""

    architecture: Short
    memory: Bytes
    """Bytes."""
    cpus: Counter
    disk: Bytes = 0
    """Bytes free where images go."""
    disk_total: Bytes = 0
    """Bytes of the file system where images go."""
    model: Short = ""
    serial: Short = ""
    """The maker's serial number, "" where none is worth the name."""
    cameras: Counter = 0
    devices: Words = ()
    """Names of devices that people look for."""
    ports: Annotated[tuple[Port, ...], Meta(max_length=1024)] = ()
    """Host ports that something other than Tutti already listens on."""
    device_marks: Annotated[Text, Since(3)] = ""
    """Marks of the names of all other devices (`edge.placement.devices`)."""
    unlimited: Annotated[Words, Since(3)] = ()
    """What the kernel cannot limit here: ``memory``, ``cpu``, ``pids``."""
    trouble: Annotated[Text, Since(3)] = ""
    """Why it can run no container, and what to do, "" where it can."""
    firewall: Annotated[Short, Since(6)] = ""
    """Which one cuts containers off here (`edge.services.firewalls`), "" for none."""


class Held(Value, frozen=True):
    """The newest of one stream a device holds."""

    stream: Short
    version: Counter
    digest: Digest


class SealedText(Value, frozen=True):
    """Text in a box, and the key of the box sealed to each who may read it."""

    box: Annotated[str, Meta(max_length=8192)]
    """Nonce and box (XSalsa20-Poly1305), base64url."""
    keys: Annotated[
        dict[KeyText, Annotated[str, Meta(max_length=128)]], Meta(max_length=64)
    ]
    """Sealing key of a reader → the box's key, sealed to it, base64url."""


class Failure(Value, frozen=True):
    """A version that failed its trial on this device: advice, never an order."""

    slot: Annotated[SlotName, Since(8, text="~")]
    deployment: Name
    version: Counter
    at: Seconds = 0.0
    """Seconds since the epoch, by the device's clock."""
    reason: Text = ""
    log: Annotated[str, Meta(max_length=4096)] = ""
    """Read, as golden samples ask for, and written by nobody: see `sealed_log`."""
    sealed_log: SealedText | None = None
    """The last lines it wrote: nobody's business on the way to the operators."""


NeighbourState = Literal["unknown", "alive", "suspect", "dead", "leaving"]
Detour = Literal["", "peer", "broker"]


class Neighbour(Value, frozen=True):
    """Another device of the site, as one device sees it over the mesh."""

    device: Short
    name: Name
    state: NeighbourState
    reason: Text = ""
    has_hub: bool = False
    """Whether it says that its own link to the hub is up."""
    beat: Annotated[str, Meta(max_length=512)] = ""
    """Its newest signed sign of life, base64url, where it has no link to the hub."""
    path: Annotated[Detour, Since(5)] = ""
    """How it is reached where that is not directly."""
