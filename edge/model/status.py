"""The assignments of replicas, and the status that devices report."""

from typing import Annotated, Literal

from msgspec import Meta

from edge.model.jobs import JobStatus
from edge.model.value import INFORMATIONAL, Since, Value
from edge.model.workloads import Bytes, Port, ReplicaId, Words
from edge.names import (
    Counter,
    Digest,
    KeyText,
    Name,
    Seconds,
    Short,
    Text,
)


class ReplicaPlace(Value, frozen=True):
    """A replica that the hub assigned to a device: its ID, revision and failover counter."""

    slot: ReplicaId
    deployment: Name
    workload: Name
    version: Counter
    term: Counter = 1
    ended: Annotated[Counter, Since(8)] = 0
    """Identifies a job's last finished run; see `ReplicaStatus.ended`."""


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
"""The state of a replica, as reported by its device.

``ready`` is a job that waits for its trigger, and ``done`` a job that succeeded. ``unknown``
replaces a state from a newer release.
"""


WELL = frozenset({"running", "ready", "done"})
"""The replica states that count as available, provided that health checks pass."""


CONDITIONS_MAX = 16
CONDITION_VALUE_MAX = 4096  # the limit of `Text`


class Condition(Value, frozen=True):
    """A fact about a replica that programs act on; `edge.model.conditions` lists the kinds."""

    kind: Short
    code: Short
    values: Annotated[dict[Short, Text], Meta(max_length=16)] = {}

    def __hash__(self) -> int:
        """Leave out ``values``, so that a status with conditions stays hashable."""
        return hash((self.kind, self.code))


class ReplicaStatus(Value, frozen=True):
    """The status of one replica, as reported by its device."""

    slot: ReplicaId
    deployment: Name
    workload: Name
    version: Counter
    state: Annotated[ReplicaState, Since(8, values=("ready", "done"))]
    term: Counter = 1
    healthy: bool = False
    since: Seconds = 0.0
    """When the replica's state last changed, in Unix time by the device's clock."""
    restarts: Counter = 0
    proved: bool = False
    """Whether this revision has stayed healthy on the device for the rollout's ``healthy_for``."""
    reason: Text = ""
    """Why the replica is not running or not healthy, for people; programs use ``conditions``."""
    ended: Annotated[Counter, Since(8)] = 0
    """Identifies a job's last finished run; 0 for none.

    For a job that runs once per revision, this is the revision. Otherwise it is the run's scheduled
    Unix time.
    """
    job: Annotated[JobStatus | None, Since(9)] = None
    old_running: Annotated[bool, Since(11)] = False
    """Whether the previous container still runs while this revision is not healthy yet."""
    conditions: Annotated[
        tuple[Condition, ...], Meta(max_length=CONDITIONS_MAX), INFORMATIONAL
    ] = ()


class VolumeStatus(Value, frozen=True):
    """One volume that exists on a device."""

    deployment: Name
    volume: Name
    slot: Short = ""
    """The ID of the replica that last used the volume, or "" if unknown."""
    from_image: bool = False
    """Whether the volume was created for an image's ``VOLUME`` path, for one replica only."""
    replaced: bool = False
    """Whether the replica that last used the volume now has a container here without it."""
    seed: Annotated[Short, Since(11)] = ""
    """The digest of the seed that the volume was given (`edge.folders.digest`), or ""."""
    created_term: Counter = 0
    """The term of ``slot`` in which the volume was created; 0 if unknown."""
    since_term: Counter = 0
    """The term in which ``slot`` last came to this device; 0 if unknown."""
    divergence: Short = ""
    """For a diverged volume: ``tail``, ``replaced`` by an operator, or "" for a fork."""


class Facts(Value, frozen=True):
    """The hardware details that a device reports about itself.

    They are not trusted when deciding which devices receive secrets.
    """

    architecture: Short
    memory: Bytes
    """The device's total memory in bytes."""
    cpus: Counter
    disk: Bytes = 0
    """Bytes free on the file system that stores images."""
    disk_total: Bytes = 0
    """Size in bytes of the file system that stores images."""
    model: Short = ""
    serial: Short = ""
    """The manufacturer's serial number; "" if there is no meaningful one."""
    cameras: Counter = 0
    devices: Words = ()
    """The machine's commonly used device files in /dev, and its CDI names (`placement.cdi`)."""
    ports: Annotated[tuple[Port, ...], Meta(max_length=1024)] = ()
    """Host ports that something other than Tutti already listens on."""
    device_marks: Annotated[Text, Since(3)] = ""
    """Short hashes of the /dev file names that are not listed in full in ``devices``."""
    unlimited: Annotated[Words, Since(3)] = ()
    """Resources that the kernel cannot limit: ``memory``, ``cpu``, ``pids``."""
    trouble: Annotated[Text, Since(3)] = ""
    """Why the device cannot run containers, with a remedy; "" if it can."""
    firewall: Annotated[Short, Since(6)] = ""
    """The firewall that blocks containers here (`edge.services.firewalls`), or ""."""
    cdi_problems: Annotated[Words, Since(11)] = ()
    """Why some CDI spec files are unusable, each with a remedy."""


class SystemInfo(Value, frozen=True):
    """A device's system software and proxy, for the inventory; "" if unknown."""

    os: Short = ""
    kernel: Short = ""
    podman: Short = ""
    needs_reboot: bool = False
    """Whether an installed package update takes effect only after a reboot."""
    proxy: Text = ""
    """The host and port of the HTTP proxy that the device uses, without the login."""
    python: Short = ""
    """The version of the Python that runs the daemon."""
    openssl: Short = ""
    """The version of OpenSSL that the daemon uses. A package brings its own, not the system's."""


WIFI_PROBLEM = "wifi-link"
"""The kind of `DeviceProblem` of a device on Wi-Fi at a site without a failure timeout."""
NO_DIRECT_PATH_PROBLEM = "no-direct-path"
"""The kind of `DeviceProblem` of a device that exchanges only heartbeats with some neighbours."""
MTU_PROBLEM = "mtu-black-hole"
DUPLICATE_ADDRESS_PROBLEM = "duplicate-address"
"""These two kinds continue with ``:`` and a device's name, as its neighbours report them too."""


class DeviceProblem(Value, frozen=True):
    """Something that a device cannot do, or does only through a fallback."""

    kind: Short
    """A stable identifier, such as ``nftables``."""
    summary: Text
    advice: Text = ""
    is_limitation: bool = False
    """Whether this is a harmless property of the host, which raises no alert."""


class Held(Value, frozen=True):
    """The name and newest version of one signed document that a device has stored."""

    stream: Short
    version: Counter
    digest: Digest


class SealedText(Value, frozen=True):
    """Encrypted text, with a copy of its key encrypted for each authorised reader."""

    box: Annotated[str, Meta(max_length=8192)]
    """The nonce and the ciphertext (XSalsa20-Poly1305), in base64url."""
    keys: Annotated[dict[KeyText, Annotated[str, Meta(max_length=128)]], Meta(max_length=64)]
    """A reader's public key → the text's symmetric key, encrypted for that reader (base64url)."""


class Failure(Value, frozen=True):
    """A new revision that did not stay healthy on a device; for information only."""

    slot: ReplicaId
    deployment: Name
    version: Counter
    at: Seconds = 0.0
    """When the revision failed, in Unix time by the device's clock."""
    reason: Text = ""
    log: Annotated[str, Meta(max_length=4096)] = ""
    """Replaced by `sealed_log` and no longer written; kept so that older reports still parse."""
    sealed_log: SealedText | None = None
    """The replica's last log lines, encrypted so that only operators can read them."""


NeighbourState = Literal["unknown", "alive", "suspect", "dead", "leaving"]
Detour = Literal["", "peer", "broker"]


class Neighbour(Value, frozen=True):
    """The status of another device at the same site, as seen over the mesh network."""

    device: Short
    name: Name
    state: NeighbourState
    reason: Text = ""
    has_hub: bool = False
    """Whether the neighbour reports that it is connected to the hub."""
    beat: Annotated[str, Meta(max_length=512)] = ""
    """The neighbour's newest signed heartbeat (base64url), if it has no hub connection."""
    path: Annotated[Detour, Since(5)] = ""
    """How traffic to the neighbour is relayed; "" if it is reached directly."""
    is_awaited: Annotated[bool, INFORMATIONAL] = False
    """Whether it may still be booting, so that its data and run-once jobs are not taken over."""
    sickness: Annotated[Short, INFORMATIONAL] = ""
    """Why the neighbour says that it is sick (a `sickness.Cause`); "" if well or unreachable."""
