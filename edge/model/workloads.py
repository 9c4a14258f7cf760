"""A workload and its settings, as an operator signs them."""

from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Annotated, Literal

from msgspec import Meta, json, structs

from edge.model.folders import MAX_MOUNTS, Folder, Mount, Permissions, archive_reference
from edge.model.metrics import DEFAULT_STALE_AFTER, AlertRule, Collect
from edge.model.replication import WITHOUT_STANDBYS, Replicate
from edge.model.value import KEEPS_CONTAINER, Since, Value
from edge.names import (
    Counter,
    Digest,
    Labels,
    Name,
    Seconds,
    ServiceName,
    Short,
    SitePattern,
    SlotName,
    Text,
    matches_site,
    site_and_number,
)

MIB = 1024 * 1024
MESSAGE_MAX = 256 * 1024
"""The largest message that can trigger a function, in bytes."""
QEMU_MEMORY = 96 * MIB  # a virtual machine's overhead beyond the guest's memory

# signal(7), the numbers of x86 and Arm.
_SIGNALS = """
HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT
STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS
"""
_RTMIN, _RTMAX = 34, 64  # as in glibc; musl reserves one more
SIGNALS: Mapping[str, int] = frozendict(
    {name: number for number, name in enumerate(_SIGNALS.split(), start=1)}
    | {"RTMIN": _RTMIN, "RTMAX": _RTMAX}
    | {f"RTMIN+{above}": _RTMIN + above for above in range(1, 16)}
    | {f"RTMAX-{below}": _RTMAX - below for below in range(1, 15)}
)
"""Signal name → number, such as ``TERM`` → 15.

It includes ``RTMIN+3``, the signal that stops a container running systemd.
"""
_CAPABILITIES = """
AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN
DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE
LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST
NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT
SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME
SYS_TTY_CONFIG WAKE_ALARM
"""
CAPABILITIES = tuple(_CAPABILITIES.split())
"""All Linux capabilities, without ``CAP_``."""
ROOT_CAPABILITIES = (
    *("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE"),
    *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
)
"""Podman's default capabilities: Docker's without AUDIT_WRITE, MKNOD and NET_RAW."""

Failover = Literal["available", "strict", "none"]
Rejoin = Literal["keep_original", "keep_taker", "keep_longest"]
Network = Literal["bridge", "host", "none"]
Protocol = Literal["tcp", "udp"]
LogPlace = Literal["disk", "memory"]
Publish = Literal["node", "site"]
Reach = Literal["site", "fleet"]
LoadBalancing = Literal["auto", "local", "spread"]
PortNumber = Annotated[int, Meta(ge=1, le=65535)]
Bytes = Annotated[int, Meta(ge=0, le=2**53 - 1)]
Words = Annotated[tuple[Text, ...], Meta(max_length=256)]
Environment = Annotated[dict[Short, Text], Meta(max_length=256)]
SecretSplit = Literal["site", "node"]
NUMBERED_AT_SITE = Since(
    12, called="replicas per site", when=lambda part: site_and_number(part.slot)[1] > 1
)
IMAGE_MOUNTS = Since(14, called="images in mounts")
ReplicaId = Annotated[SlotName, Since(8, text="~"), NUMBERED_AT_SITE]
"""The type of the ``slot`` fields in signed documents."""
FILE_MAX = 64 * 1024  # bytes in one configuration file
FILES_MAX = 128 * 1024  # bytes in all files of a workload
FileText = Annotated[str, Meta(max_length=FILE_MAX)]


class PlatformImage(Value, frozen=True):
    """An image's build for one CPU architecture: its manifest digest and image ID.

    If the ID was not looked up, it is set to the digest (`edge.placement.platforms`).
    """

    architecture: Short
    manifest: Digest
    image_id: Digest


class Image(Value, frozen=True):
    """A container image pinned by digest and by image ID.

    Saving and loading an image changes its manifest, but not its ID. ``reference`` is
    ``registry/repository``, without tag or digest. ``tag`` is the tag as written, for
    display only. ``digest`` is the digest to pull from the registry.
    """

    reference: Short
    digest: Digest
    platforms: tuple[PlatformImage, ...]
    tag: Short = ""
    on_hub: Annotated[bool, Since(11)] = False
    """Whether the hub stores the image's layers, so that devices need no registry."""

    @property
    def pinned(self) -> str:
        """Return the name to pull: ``registry/repository@sha256:…``."""
        return f"{self.reference}@{self.digest}"


class ImageMount(Value, frozen=True):
    """An image whose files are mounted read-only into a workload's container.

    ``deploy_keys`` names the deploy keys that may replace this image. With ``deploy_key_uploads``,
    they may also upload the new image to the hub.
    """

    image: Image
    deploy_keys: Annotated[tuple[Name, ...], Meta(max_length=16)] = ()
    deploy_key_uploads: bool = False


class Port(Value, frozen=True):
    """A published port: ``host`` on the device, ``container`` in the container."""

    host: PortNumber
    container: PortNumber
    protocol: Protocol = "tcp"
    address: Short = ""


class Serve(Value, frozen=True):
    """A service port, which other containers reach under the workload's name."""

    port: PortNumber
    protocol: Protocol = "tcp"
    target: Annotated[int, Meta(ge=0, le=65535), Since(12, called="port mappings in serves")] = 0
    """The port inside the container; 0 if it is the same."""


class Volume(Value, frozen=True):
    """A persistent volume or bind mount.

    ``source`` is a volume name, or a path on the device if it begins with ``/``.
    """

    source: Text
    target: Text
    read_only: bool = False
    size: Annotated[Bytes, Since(9, called="disk")] = 0
    """For a virtual machine, the size of this data disk in bytes."""
    create: Annotated[bool, Since(11)] = False
    """Whether a missing host path is created as a folder."""


class Tmpfs(Value, frozen=True):
    """A tmpfs mount: an in-memory folder that is empty at each start."""

    target: Text
    size: Bytes = 0
    """The size limit in bytes; 0 means up to the container's memory limit."""
    mode: Annotated[int, Meta(ge=0, le=0o7777)] = 0
    """The folder's permission bits; 0 means 1777, like /tmp."""
    exec: bool = False
    """Whether programs stored in the tmpfs may be executed."""


class Ulimit(Value, frozen=True):
    """One limit of setrlimit(2); -1 is unlimited."""

    soft: Annotated[int, Meta(ge=-1, le=2**53 - 1)]
    hard: Annotated[int, Meta(ge=-1, le=2**53 - 1)]


class Resources(Value, frozen=True):
    """Resource limits; 0 means unlimited, except for ``pids``.

    The kernel enforces all of them except ``ephemeral_storage``.
    """

    memory: Bytes = 0
    """The memory limit in bytes."""
    cpus: Annotated[float, Meta(ge=0, le=4096)] = 0.0
    """The CPU limit in cores; 0.25 is a quarter of a core."""
    pids: Annotated[int, Meta(ge=1, le=2**22)] = 256
    """The maximum number of processes and threads."""
    ephemeral_storage: Annotated[Bytes, Since(4)] = 0
    """Bytes that the container may write outside its volumes; measured by the device.
    """


class Log(Value, frozen=True):
    """Log retention: how much of a container's output is kept, and where."""

    keep: LogPlace = "disk"
    """Where logs are stored; ``memory`` avoids flash wear, but a device restart loses them."""
    size: Bytes = MIB
    """The log's size limit in bytes; the oldest lines are dropped first."""


class Health(Value, frozen=True):
    """A health check; exactly one of ``http``, ``tcp`` and ``command`` is set."""

    http: Text = ""
    """The URL to probe, such as ``http://:80/healthz``; an empty host means the container."""
    tcp: Short = ""
    """The address to probe: ``:80`` for the container's port, or ``host:port``."""
    command: Words = ()
    every: Annotated[float, Meta(ge=0.1, le=86400)] = 10.0
    timeout: Annotated[float, Meta(ge=0.1, le=3600)] = 2.0
    start_period: Seconds = 0.0
    """Seconds after the container starts during which failed checks are ignored."""
    fail_after: Annotated[int, Meta(ge=1, le=1000)] = 3
    """Failures in a row that make a replica unhealthy."""
    restart: Annotated[bool, Since(11, called="health.restart")] = True
    """Whether an unhealthy container is killed and restarted; if not, it is only marked."""
    start_interval: Annotated[float, Meta(ge=0, le=86400), Since(11)] = 0.0
    """Seconds between a new container's checks during `start_period`; `every` applies afterwards.

    With 0, it is checked at once and then at growing intervals, until its first success.
    """
    from_image: Annotated[bool, Since(11)] = False
    """Whether `command` was copied from the image's ``HEALTHCHECK``."""


class Busy(Value, frozen=True):
    """A probe that delays a planned reboot, and optionally updates, for as long as it succeeds."""

    http: Text = ""
    tcp: Short = ""
    command: Words = ()
    timeout: Annotated[float, Meta(ge=0.1, le=60)] = 2.0
    at_most: Annotated[float, Meta(ge=1, le=7 * 86400)] = 3600.0
    """Seconds after which the device goes ahead anyway."""
    updates: Annotated[bool, Since(14, called="busy.updates")] = False
    """Whether the probe also delays the restarts for an update or a secret's rotation."""

    @property
    def probe(self) -> Health:
        """Return the probe as a health check."""
        return Health(http=self.http, tcp=self.tcp, command=self.command, timeout=self.timeout)


MIN_COPIES_MAX = 5  # one less than `edge.placement.leaders.MAX_COPIES`


class Leader(Value, frozen=True):
    """Leader election among a workload's replicas at each site; see `edge.placement.leaders`."""

    lease: Annotated[float, Meta(ge=3, le=3600)] = 4.0
    """Seconds for which a replica may lead without a lease renewal."""
    min_copies: Annotated[int, Meta(ge=0, le=MIN_COPIES_MAX)] = 0
    """The fewest copies that must have each write; 0 for `leaders.min_copies` to decide."""


class Security(Value, frozen=True):
    """A container's security settings; the defaults are fully hardened."""

    capabilities: Words = ()
    """Kernel capabilities to keep, without ``CAP_``; all others are dropped."""
    privileges: bool = False
    """Whether set-uid programs may gain privileges (turns off no-new-privileges)."""
    seccomp: bool = True
    read_only: bool = False
    """Whether the container's root file system is read-only."""
    root_capabilities: Annotated[Words, Since(11)] = ()
    """Capabilities that only root keeps; `capabilities` also go to any other container user."""


class Hours(Value, frozen=True):
    """A recurring time window outside which a workload does not run."""

    opens: Short
    """When the workload starts, as a five-field cron expression."""
    lasts: Seconds
    zone: Short = "UTC"
    """The schedule's IANA time zone, such as ``Europe/Berlin``."""
    templates: Annotated[
        dict[Literal["opens", "lasts", "zone"], Short], Since(13, called="values in hours")
    ] = {}
    """Field → its text with placeholders. The field itself is filled in with the defaults."""


class Scale(Value, frozen=True):
    """Autoscaling settings: the maximum replica count and the CPU target."""

    max: Annotated[int, Meta(ge=1, le=10_000)]
    cpu: Annotated[int, Meta(ge=1, le=99)]
    """Target CPU use, in percent of a replica's `Resources.cpus`."""


NO_TIMEOUT = 604_799.999
"""The `Run.timeout` that means no limit. Releases up to 0.3.0 read it as almost 7 days.

With a new field instead, a device that returns to such a release would drop the whole deployment.
"""
NO_TIMEOUT_FEATURE = "no-job-timeout"
DEFAULT_LATE = 3600.0
"""The `Run.late` of a job that does not set it. It is no limit at a site with opening hours."""
WRITTEN_DEFAULT_LATE = 3600.001
"""The `Run.late` of a job that sets it to one hour, which is a limit at every site."""


class Run(Value, frozen=True):
    """A job's trigger, retries and timeout.

    Without a trigger, the job runs once for each revision that changes a program.
    """

    at: Short = ""
    """The job's schedule, as a five-field cron expression."""
    zone: Short = "UTC"
    """The schedule's IANA time zone, such as ``Europe/Berlin``."""
    spread: Seconds = 0.0
    """The maximum start delay (jitter) in seconds; each device has its own fixed delay."""
    late: Annotated[float, Meta(ge=0, le=31 * 86_400)] = DEFAULT_LATE
    """Seconds after its scheduled time in which a missed run may still start."""
    called: bool = False
    """Whether the job runs only when an operator starts it."""
    topic: Annotated[Text, Since(11, text="mqtts://", called="mqtts://")] = ""
    """The MQTT topic whose messages trigger the job: ``mqtt://broker/press/+/done``."""
    http: Annotated[int, Meta(ge=0, le=65535)] = 0
    """The port on which each HTTP POST triggers the job; 0 for none."""
    retries: Annotated[int, Meta(ge=0, le=100)] = 0
    """How often a run is retried after a failure, a timeout or an interruption."""
    timeout: Annotated[float, Meta(ge=1, le=7 * 86_400)] = 3600.0
    """Seconds after which a run is stopped and counts as failed, or `NO_TIMEOUT`."""
    http_private: Annotated[bool, Since(10)] = False
    """Whether the HTTP trigger port is reachable only as a service inside the fleet.

    If False, as in older deployments, it is a port of the host.
    """
    methods: Annotated[tuple[Short, ...], Meta(max_length=8), Since(11)] = ()
    """The HTTP methods that trigger the job; empty for POST only."""
    username: Annotated[Short, Since(11)] = ""
    """The user name for the MQTT broker."""
    password_secret: Annotated[Short, Since(11)] = ""
    """The name of the workload's secret that holds the password for the MQTT broker."""
    ca_file: Annotated[Text, Since(11)] = ""
    """The entry of `Workload.files` with the broker's CA; "" for the device's trust store."""
    templates: Annotated[
        dict[Literal["at", "zone"], Short], Since(14, called="values in a job's schedule")
    ] = {}
    """As in `Hours`."""

    def __hash__(self) -> int:
        """Hash the fields except `templates`, which cannot be hashed."""
        return hash((self.at, self.zone, self.topic, self.http))

    @property
    def has_timeout(self) -> bool:
        """Return whether a run is stopped after `timeout`."""
        return self.timeout != NO_TIMEOUT

    @property
    def is_once(self) -> bool:
        """Return whether it is a run-once job, which has no trigger."""
        return not (self.at or self.called or self.is_function)

    @property
    def is_function(self) -> bool:
        """Return whether the job is a function: it runs once per MQTT message or HTTP request."""
        return bool(self.topic or self.http)


VALUE_OVERRIDES_MAX = 10_000
VALUE_PATTERNS_MAX = 256


class ValueTable(Value, frozen=True, gc=True, dict=True):
    """The texts of one ``@{key}`` placeholder: a default, and overrides by site or device name."""

    default: Text | None = None
    site: Annotated[dict[Name, Text], Meta(max_length=VALUE_OVERRIDES_MAX)] = {}
    node: Annotated[dict[Name, Text], Meta(max_length=VALUE_OVERRIDES_MAX)] = {}
    site_patterns: Annotated[
        dict[SitePattern, Text],
        Meta(max_length=VALUE_PATTERNS_MAX),
        Since(14, called="a pattern in [values.site]"),
    ] = {}
    """The texts of the sites that `site` lacks. All patterns that match one site agree."""
    is_from_site: Annotated[bool, Since(15, called="a site's own values")] = False
    """Whether the manifest lacks the key, so that each site's record has its text."""

    def for_site(self, site: str) -> str | None:
        """Return this placeholder's value for one site, or None if the site has no override.

        An override under the site's own name takes precedence over a pattern that matches it.
        """
        if site in self.site or not (site and self.site_patterns):
            return self.site.get(site)
        patterns = self.site_patterns
        return next((patterns[e] for e in sorted(patterns) if matches_site((e,), site)), None)

    def only_for_sites(self, sites: Iterable[str]) -> ValueTable:
        """Return a copy that keeps the site overrides of only these sites.

        A value that a site gets from a pattern, such as ``shop-*``, is stored under the site's
        name.
        """
        texts = {site: text for site in sites if (text := self.for_site(site)) is not None}
        return structs.replace(self, site=texts, site_patterns={})

    @property
    def site_overrides(self) -> dict[str, str]:
        """Return the entries of ``[values.site]``, by name or pattern."""
        return self.site | self.site_patterns

    @cached_property
    def _encoded(self) -> bytes:
        return json.encode(self, order="deterministic")

    def __eq__(self, other: object) -> bool:
        """Compare as bytes, which is much faster: workloads are compared for each replica."""
        return isinstance(other, ValueTable) and self._encoded == other._encoded

    def __hash__(self) -> int:
        return hash(self._encoded)


def _takes_site_values(part: Workload | HeldProgram | Backup) -> bool:
    tables = (*part.value_tables.values(), *getattr(part, "site_values", {}).values())
    return any(each.is_from_site for each in tables)


ValueTables = Annotated[
    dict[Short, ValueTable],
    Meta(max_length=64),
    # The search for a document's schema version does not look into dictionaries.
    Since(15, called="a site's own values", when=_takes_site_values),
]

BACKUP_REPOSITORY_VARIABLE = "RESTIC_REPOSITORY"
BACKUP_PASSWORD_FILE = "/run/secrets/restic-password"  # noqa: S105 - a path
BACKUP_KEEP_MAX = 3650 * 86_400.0


class Backup(Value, frozen=True):
    """The settings for backing up volumes to a restic repository from a helper container.

    The fields from ``env`` to ``value_tables`` are as in `Workload`, but apply to that container.
    """

    repository: Text
    """The address as restic takes it, with placeholders."""
    password_secret: Name
    image: Image
    at: Short = "0 2 * * *"
    """The schedule, as a five-field cron expression."""
    zone: Short = "UTC"
    keep: Annotated[float, Meta(ge=0, le=BACKUP_KEEP_MAX)] = 30 * 86_400.0
    """Seconds for which snapshots are kept; 0 keeps all."""
    fleet_id: Short = ""
    """Tells this fleet's snapshots from those of a namesake. `edgectl` sets it from the first root
    keys, which a device that joins after a key rotation does not know."""
    env: Environment = {}
    secrets: Annotated[dict[Name, Text], Meta(max_length=64)] = {}
    secrets_per: Annotated[dict[Name, SecretSplit], Meta(max_length=65)] = {}
    files: Annotated[dict[Text, FileText], Meta(max_length=64)] = {}
    calls: Annotated[tuple[ServiceName, ...], Meta(max_length=256)] = ()
    values: Annotated[tuple[Short, ...], Meta(max_length=64)] = ()
    value_tables: ValueTables = {}
    exclude: Annotated[
        tuple[Text, ...], Meta(max_length=64), Since(14, called="backup.exclude")
    ] = ()
    """What is not saved: volumes, host folders, and paths that begin with a volume's name."""
    templates: Annotated[
        dict[Literal["zone"], Short], Since(15, called="values in backup.zone")
    ] = {}
    """Field → its text with placeholders. The field itself is filled in with the defaults."""


HELD_PROGRAMS_MAX = 8


class HeldProgram(Value, frozen=True):
    """An earlier revision's image and container settings, for sites under `edgectl rollout hold`.

    At those sites, every field after `sites` replaces the `Workload` field of the same name. The
    settings are copied into each new revision, because devices accept only the newest revision and
    its rollback target.
    """

    sites: Annotated[dict[Name, Counter], Meta(min_length=1, max_length=VALUE_OVERRIDES_MAX)]
    """Site → the revision from which its program was copied."""
    image: Image
    disk: Image | None = None
    command: Words = ()
    entrypoint: Words = ()
    working_folder: Text = ""
    hostname: Short = ""
    env: Environment = {}
    files: Annotated[dict[Text, FileText], Meta(max_length=64)] = {}
    mounts: Annotated[dict[Text, Mount], Meta(max_length=MAX_MOUNTS)] = {}
    permissions: Annotated[dict[Text, Permissions], Meta(max_length=128)] = {}
    reload: Short = ""
    stop_signal: Short = ""
    health: Health | None = None
    values: Annotated[tuple[Short, ...], Meta(max_length=64)] = ()
    value_tables: ValueTables = {}
    image_mounts: Annotated[dict[Text, ImageMount], Meta(max_length=MAX_MOUNTS), IMAGE_MOUNTS] = {}


PROGRAM_FIELDS = HeldProgram.__struct_fields__[1:]


class Workload(Value, frozen=True):
    """One container definition in a deployment."""

    name: Name
    image: Image
    replicas: Annotated[
        int,
        Meta(ge=0, le=10_000),
        Since(12, called="replicas per site", when=lambda part: bool(part.every and part.replicas)),
        KEEPS_CONTAINER,
    ] = 0
    """The number of replicas in the fleet or, with ``every``, at each site; there, 0 means one."""
    every: Annotated[Short, Since(8, values=("site",)), KEEPS_CONTAINER] = ""
    """Runs one replica per device or site, instead of a fixed number.

    ``key=value`` selects every device with that label, ``*`` all devices, and ``site`` one device
    at each site.
    """
    failover: Annotated[Failover, KEEPS_CONTAINER] = "none"
    rejoin: Rejoin = "keep_longest"
    """Which instance of a replica keeps running when its old device returns after a failover."""
    lease: Annotated[float, Meta(ge=3, le=3600)] = 8.0
    """Seconds for which an at-most-once (``strict``) replica may run without a lease renewal."""
    require: Annotated[Labels, KEEPS_CONTAINER] = {}
    """Labels that a device must have to run the workload, like a Kubernetes nodeSelector."""
    prefer: Annotated[Labels, KEEPS_CONTAINER] = {}
    """Labels that make a device preferred (soft affinity)."""
    sites: Annotated[
        tuple[SitePattern, ...],
        Meta(max_length=256),
        Since(12, text="*", called="site patterns"),
        KEEPS_CONTAINER,
    ] = ()
    """The sites at which the workload may run; empty means any."""
    command: Words = ()
    entrypoint: Words = ()
    env: Environment = {}
    user: Short = ""
    working_folder: Text = ""
    network: Network = "bridge"
    ports: Annotated[tuple[Port, ...], Meta(max_length=128)] = ()
    volumes: Annotated[tuple[Volume, ...], Meta(max_length=64)] = ()
    devices: Annotated[
        Words, Since(3, text=":/"), Since(11, old_prefix="/", called="CDI name")
    ] = ()
    """Device files and CDI names for the container: ``/dev/video0``, ``nvidia.com/gpu=all``."""
    secrets: Annotated[dict[Name, Text], Meta(max_length=64), Since(8, text="$")] = {}
    """Secret name → the file (``/run/secrets/token``) or environment variable
    (``$TOKEN``) that provides it in the container, or a file of a seed (``config:passwd``)."""
    resources: Resources = Resources()
    security: Security = Security()
    health: Annotated[Health | None, KEEPS_CONTAINER] = None
    init: bool = True
    """Whether the container has an init process that reaps zombies and forwards signals."""
    stop_signal: Short = ""
    stop_after: Annotated[float, Meta(ge=0, le=3600)] = 10.0
    """Seconds between the stop signal and SIGKILL."""
    takers: Annotated[int, Meta(ge=0, le=100)] = 2
    """How many standby devices receive the workload's secrets, so that they can take it over."""
    tmpfs: Annotated[tuple[Tmpfs, ...], Meta(max_length=64), Since(3)] = ()
    shm_size: Annotated[Bytes, Since(3)] = 0
    """The size of ``/dev/shm`` in bytes; 0 means the default of 64 MB."""
    ulimits: Annotated[dict[Short, Ulimit], Meta(max_length=32), Since(3)] = {}
    """The container's ulimits, named as in Docker: ``nofile``, ``memlock``, …"""
    sysctls: Annotated[dict[Short, Short], Meta(max_length=32), Since(8)] = {}
    """Kernel parameters for the container's own network and shared memory."""
    groups: Annotated[tuple[Short, ...], Meta(max_length=64), Since(3)] = ()
    """Supplementary groups of the container's user, as names or numeric IDs."""
    hostname: Annotated[Short, Since(3), Since(11, text="@{", called="hostname with @{node}")] = ""
    hosts: Annotated[dict[Short, Short], Meta(max_length=64), Since(8)] = {}
    """Extra /etc/hosts entries, name → address, in addition to service names."""
    log: Annotated[Log | None, Since(5)] = None
    """The log retention settings; None means the defaults."""
    telemetry: Annotated[bool, Since(5)] = False
    """Whether the workload may publish custom metrics over a socket in its container."""
    serves: Annotated[tuple[Serve, ...], Meta(max_length=128), Since(6)] = ()
    aliases: Annotated[
        tuple[Short, ...], Meta(max_length=64), Since(8), Since(11, length=16), KEEPS_CONTAINER
    ] = ()
    """Additional DNS names of the workload, valid within its deployment."""
    networks: Annotated[tuple[Short, ...], Meta(max_length=256), Since(11), KEEPS_CONTAINER] = ()
    """The deployment's networks that the workload is on; see `edge.services.policy`."""
    network_from: Annotated[Short, Since(11)] = ""
    """The workload whose network namespace this one joins; `network` is then ``none``."""
    internal: Annotated[bool, Since(11), KEEPS_CONTAINER] = False
    """Whether the container may connect only to other workloads, and not to the outside."""
    calls: Annotated[tuple[ServiceName, ...], Meta(max_length=256), Since(6), KEEPS_CONTAINER] = ()
    """Workloads of other deployments that this one may connect to, such as ``shop/db``."""
    accepts: Annotated[
        tuple[ServiceName, ...], Meta(max_length=256), Since(6), KEEPS_CONTAINER
    ] = ()
    """Workloads of other deployments that may connect to this one, such as ``reports/daily``."""
    files: Annotated[dict[Text, FileText], Meta(max_length=64), Since(7)] = {}
    """Config files, as path in the container → content. They are not encrypted."""
    reload: Annotated[Short, Since(7)] = ""
    """The signal sent to the container when its config files change; "" recreates it instead."""
    values: Annotated[tuple[Short, ...], Meta(max_length=64), Since(7)] = ()
    """The keys of the ``@{key}`` placeholders in `env` and `files`."""
    publish: Annotated[Publish, Since(6), KEEPS_CONTAINER] = "node"
    """Where the ports are published: on each replica's device, or on all devices of its site."""
    reach: Annotated[Reach, Since(6), KEEPS_CONTAINER] = "site"
    """From where other workloads may connect to this one: its own site, or the whole fleet."""
    load_balancing: Annotated[LoadBalancing, Since(11), KEEPS_CONTAINER] = "auto"
    """Whether callers prefer a replica on their own device; ``auto`` does unless autoscaled."""
    run: Annotated[Run | None, Since(8)] = None
    """The job settings; None for a long-running workload."""
    needs: Annotated[
        tuple[Short, ...],
        Meta(max_length=64),
        Since(8),
        Since(11, text=":started", called="NAME:started in needs"),
        Since(11, text=":optional", called="NAME:optional in needs"),
        KEEPS_CONTAINER,
    ] = ()
    """The workloads of the same deployment that this one waits for before it starts."""
    hours: Annotated[Hours | None, Since(8), KEEPS_CONTAINER] = None
    """When the workload runs; None means always."""
    scale: Annotated[Scale | None, Since(9), KEEPS_CONTAINER] = None
    """The autoscaling settings; if they are set, `replicas` is the minimum count."""
    disk: Annotated[Image | None, Since(9)] = None
    """A virtual machine's boot disk; `image` is then the QEMU image."""
    mounts: Annotated[dict[Text, Mount], Meta(max_length=MAX_MOUNTS), Since(11)] = {}
    """Path in the container → a read-only file or folder. Unlike `files`, it is no template."""
    permissions: Annotated[dict[Text, Permissions], Meta(max_length=128), Since(11)] = {}
    """Path of a secret file or a mounted file → its mode and owner."""
    timezone: Annotated[Literal["", "local"], Since(11)] = ""
    """``local`` gives the container a copy of the device's /etc/localtime."""
    seeds: Annotated[dict[Name, Folder], Meta(max_length=64), Since(11)] = {}
    """Volume name → its initial contents, whichever workload of the deployment creates it."""
    busy: Annotated[Busy | None, Since(11), KEEPS_CONTAINER] = None
    replicate: Annotated[Replicate | None, Since(11), KEEPS_CONTAINER] = None
    deploy_keys: Annotated[tuple[Name, ...], Meta(max_length=16), Since(11), KEEPS_CONTAINER] = ()
    """The names of the deploy keys that may change `image` within its repository."""
    deploy_key_uploads: Annotated[bool, Since(11), KEEPS_CONTAINER] = False
    """Whether those keys may upload that image to the hub."""
    logs_from: Annotated[tuple[ServiceName, ...], Meta(max_length=256), Since(11)] = ()
    """Workloads whose logs this one collects; see `edge.services.log_policy`."""
    logs_to: Annotated[
        tuple[ServiceName, ...], Meta(max_length=256), Since(11), KEEPS_CONTAINER
    ] = ()
    """Workloads of other deployments that may collect this one's logs."""
    order: Annotated[Literal["", "start-first", "stop-first"], Since(12), KEEPS_CONTAINER] = ""
    """Overrides the rollout's update order."""
    site_needs: Annotated[
        tuple[Short, ...],
        Meta(max_length=64),
        Since(12, called="needs across devices"),
        KEEPS_CONTAINER,
    ] = ()
    """The entries of the manifest's ``needs`` that may run on other devices of the site."""
    secrets_per: Annotated[
        dict[Name, SecretSplit], Meta(max_length=64), Since(12, called="[secret]")
    ] = {}
    """The entries of `secrets` that have a value for each site or device."""
    value_tables: Annotated[ValueTables, Since(12, called="[values]")] = {}
    """The entries of ``[values]`` and of the sites' records that the placeholders use."""
    collect: Annotated[tuple[Collect, ...], Meta(max_length=16), Since(12), KEEPS_CONTAINER] = ()
    alerts: Annotated[dict[Name, AlertRule], Meta(max_length=64), Since(12), KEEPS_CONTAINER] = {}
    stale_after: Annotated[Seconds, Since(12), KEEPS_CONTAINER] = DEFAULT_STALE_AFTER
    """Seconds for which a reading counts as the current value of its series."""
    backup: Annotated[Backup | None, Since(13), KEEPS_CONTAINER] = None
    site_values: Annotated[
        ValueTables, Since(13, called="values in alerts or hours"), KEEPS_CONTAINER
    ] = {}
    """The values in `alerts`, `collect`, `hours`, `run` and the zone of `backup`.

    It also has the keys that the update window takes from the sites' records, so that a site which
    lacks one is reported in the same way.
    """
    held: Annotated[
        tuple[HeldProgram, ...],
        Meta(max_length=HELD_PROGRAMS_MAX),
        Since(13, called="rollout hold"),
    ] = ()
    """The programs of the held sites; `edge.model.substitution.workload_at_site` applies them."""
    image_mounts: Annotated[dict[Text, ImageMount], Meta(max_length=MAX_MOUNTS), IMAGE_MOUNTS] = {}
    """The entries of the manifest's ``mounts`` that are images, by path in the container."""
    leader: Annotated[Leader | None, Since(14), KEEPS_CONTAINER] = None

    def held_program(self, site: str) -> HeldProgram | None:
        """Return the image and settings on which a site is held; None if it is not held."""
        return next((each for each in self.held if site in each.sites), None)

    def with_program(self, program: HeldProgram | None) -> Workload:
        """Return a copy of the workload that runs the image and container settings in ``program``.

        ``program`` is what `edgectl rollout hold` has kept of an earlier revision for some sites.
        With None, the workload keeps its own image and settings. In both cases the copy's ``held``
        list is empty, so it is the same for every site.
        """
        fields = {name: getattr(program, name) for name in PROGRAM_FIELDS} if program else {}
        return structs.replace(self, held=(), **fields)

    @property
    def can_delay_updates(self) -> bool:
        """Return whether the workload has a ``busy`` probe that can delay its updates."""
        return self.busy is not None and self.busy.updates

    @property
    def needs_voters(self) -> bool:
        """Return whether the workload depends on a lease from its site's voters."""
        return self.failover == "strict" or self.leader is not None

    @property
    def required_lease(self) -> float:
        """Return the seconds of the lease that the workload depends on, or 0 if it has none."""
        if self.leader:
            return self.leader.lease
        return self.lease if self.failover == "strict" else 0.0

    @property
    def replication(self) -> Replicate | None:
        """Return the replication settings in effect, or None if the workload has none.

        Without ``replicate``, two kinds of workload get settings with no standbys: one with
        ``backup``, and one with ``leader`` and a named volume, whose application copies the data
        itself. Any workload with replication settings runs only where its data is, and gets restore
        points.
        """
        has_copies = self.leader and any(not e.source.startswith("/") for e in self.volumes)
        return self.replicate or (WITHOUT_STANDBYS if self.backup or has_copies else None)

    @property
    def has_deploy_keys(self) -> bool:
        """Return whether a deploy key may change the workload's image, or a mounted one."""
        return bool(self.deploy_keys) or any(e.deploy_keys for e in self.image_mounts.values())

    @property
    def excluded_from_backup(self) -> tuple[str, ...]:
        return self.backup.exclude if self.backup else ()

    @property
    def backup_helper(self) -> Workload | None:
        """Return a `Workload` that describes this workload's restic container; None without backup.

        It has the image, environment, secrets and files of the ``backup`` table, and this
        workload's name. The scheduler never places it.
        """
        backup = self.backup
        if backup is None:
            return None
        own_env = {
            BACKUP_REPOSITORY_VARIABLE: backup.repository,
            "RESTIC_PASSWORD_FILE": BACKUP_PASSWORD_FILE,
        }
        return Workload(
            name=self.name,
            image=backup.image,
            env=backup.env | own_env,
            secrets=backup.secrets | {backup.password_secret: BACKUP_PASSWORD_FILE},
            secrets_per=backup.secrets_per,
            files=backup.files,
            calls=backup.calls,
            values=backup.values,
            value_tables=backup.value_tables,
        )

    @property
    def all_secrets(self) -> dict[str, str]:
        """Map each secret that the container or its backups need to its ``per`` setting.

        That setting is ``site`` or ``node`` if each site or device has its own value, and "" if the
        whole fleet shares one.
        """
        own: dict[str, str] = {name: self.secrets_per.get(name, "") for name in self.secrets}
        helper = self.backup_helper
        return own | helper.all_secrets if helper else own

    @property
    def all_calls(self) -> tuple[str, ...]:
        """Return the services that the workload or its backup container may connect to."""
        return (*self.calls, *self.backup.calls) if self.backup else self.calls

    @property
    def all_images(self) -> tuple[Image, ...]:
        """Return all images that any device pulls for this workload, also at held sites."""
        held = (image for each in self.held for image in self.with_program(each).images)
        return (*self.images, *self.backup_images, *held)

    @property
    def named_images(self) -> tuple[Image, ...]:
        """Return the images that the manifest names for the container, its mounts and its backups.

        The earlier images that `edgectl rollout hold` keeps at some sites are included. The images
        that Tutti makes from local folders (`folder_images`) are not.
        """
        held = (image for each in self.held for image in self.with_program(each).program_images)
        return (*self.program_images, *self.backup_images, *held)

    @property
    def backup_images(self) -> tuple[Image, ...]:
        """Return the backup container's image, if any. The workload starts without it."""
        return (self.backup.image,) if self.backup else ()

    @property
    def images(self) -> tuple[Image, ...]:
        """Return all images that a device must have before it can start the container.

        Besides `program_images`, these are the images in which large mounted folders and seeds are
        shipped.
        """
        return (*self.program_images, *self.folder_images)

    @property
    def program_images(self) -> tuple[Image, ...]:
        """Return the container's own image, followed by the images that are mounted into it.

        For a virtual machine, the image of its boot disk follows instead.
        """
        if self.image_mounts:
            return (self.image, *(each.image for _, each in sorted(self.image_mounts.items())))
        return (self.image, self.disk) if self.disk else (self.image,)

    def with_mounted_images(self, images: Mapping[str, Image]) -> Workload:
        """Return the workload with other images in its mounts, given by path."""
        mounts = {
            path: structs.replace(each, image=images.get(path, each.image))
            for path, each in self.image_mounts.items()
        }
        return structs.replace(self, image_mounts=mounts)

    @property
    def folder_images(self) -> tuple[Image, ...]:
        """Return the images of large mounts and seeds. Each serves all architectures of `image`."""
        if not (self.mounts or self.seeds):
            return ()
        folders = (*((e.source, e.folder) for e in self.mounts.values()), *self.seeds.items())
        return tuple(
            Image(
                reference=archive_reference(source),
                digest=archive.manifest,
                platforms=tuple(
                    PlatformImage(
                        architecture=each.architecture,
                        manifest=archive.manifest,
                        image_id=archive.image_id,
                    )
                    for each in self.image.platforms
                ),
                on_hub=True,
            )
            for source, folder in folders
            if folder and (archive := folder.archive)
        )

    @property
    def reserved(self) -> int:
        """Return the bytes of memory that a device reserves for one replica.

        That is the memory limit or, without a limit, the sum of the tmpfs and shared memory sizes.
        The size of an in-memory log is added in both cases.
        """
        in_memory = self.shm_size + (sum(each.size for each in self.tmpfs) if self.tmpfs else 0)
        log = self.log.size if self.log and self.log.keep == "memory" else 0
        return (self.resources.memory or in_memory) + log + QEMU_MEMORY * bool(self.disk)
