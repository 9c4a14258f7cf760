"""API types for devices, replicas and join tokens.

`edgectl` prints the leading fields of a device or replica unchanged, and uses the
others for its own decisions.
"""

from typing import Annotated

from msgspec import Meta, Struct

from edge.model import Facts, Port, VolumeStatus
from edge.names import Counter

NODE_STATES = (
    "revoked",
    "pending",
    "relayed",
    "dead",
    "cut from hub",
    "offline",
    "leaving",
    "partitioned",
    "drained",
    "cordoned",
    "not ready",
    "ready",
)
"""Device states; docs/protocol.md defines each."""
Timestamp = Annotated[float, Meta(description="seconds since the epoch, 0 for never")]


class PortRow(Port, frozen=True, forbid_unknown_fields=False):
    """A published port: ``host`` on the device, ``container`` in the container."""


class FactsRow(Facts, frozen=True, forbid_unknown_fields=False):
    """A device's self-reported hardware and system facts."""

    ports: Annotated[tuple[PortRow, ...], Meta(max_length=1024)] = ()


class VolumeStatusRow(VolumeStatus, frozen=True, forbid_unknown_fields=False):
    """A volume on a device; ``slot`` is the replica that used it last."""


class NodeRow(Struct, frozen=True, kw_only=True, gc=False):
    """A device; `edgectl get nodes -o json` has the first eight fields."""

    name: str
    id: str
    site: str
    labels: Annotated[
        dict[str, str],
        Meta(description="operator labels, plus `fact.` labels derived from `facts`"),
    ]
    state: Annotated[str, Meta(extra_json_schema={"enum": NODE_STATES})]
    address: str = ""
    revisions: Annotated[
        dict[str, Counter], Meta(description="deployment → the newest revision it has")
    ] = {}
    last_seen: Timestamp = 0.0
    facts: FactsRow | None = None
    scheduling: Annotated[str, Meta(description="active, cordoned or drained")] = "active"
    approved: bool = True
    reporting: Annotated[bool, Meta(description="whether it is connected to the hub")] = True
    sealed: Annotated[tuple[str, ...], Meta(description="names of the secrets it can read")] = ()
    voucher: Annotated[str, Meta(description="the join token it enrolled with")] = ""
    member: Annotated[str, Meta(description="digest of its member document")] = ""
    node_version: Annotated[
        Counter, Meta(description="version of its node document, 0 for none")
    ] = 0
    held: Annotated[dict[str, Counter], Meta(description="stream → stored document version")] = {}
    alarm: Annotated[str, Meta(description="a problem with its identity")] = ""
    reason: Annotated[str, Meta(description="the evidence for its state")] = ""
    joined_at: Annotated[
        Timestamp, Meta(description="when it joined, by its oldest certificate on record")
    ] = 0.0
    schema: Annotated[Counter, Meta(description="the schema version it supports, 0 if unknown")] = 0
    version: Annotated[str, Meta(description="its edge-node version, empty if not reported")] = ""
    # Not in `facts`, where the first release's `edgectl` rejects unknown fields.
    device_marks: Annotated[str, Meta(description="short hashes of its other names in /dev")] = ""
    unlimited: Annotated[
        tuple[str, ...], Meta(description="resources that its kernel cannot limit")
    ] = ()
    trouble: Annotated[str, Meta(description="why it cannot run containers; empty if it can")] = ""
    firewall: Annotated[
        str, Meta(description="the firewall that blocks its containers, if any")
    ] = ""
    volumes: Annotated[
        tuple[VolumeStatusRow, ...] | None,
        Meta(description="the volumes it has, null if it does not report them"),
    ] = None
    former_slots: Annotated[
        tuple[str, ...] | None,
        Meta(description="replicas that last ran there and are now unassigned"),
    ] = None
    features: Annotated[
        tuple[str, ...], Meta(description="what its edge-node supports beyond its schema version")
    ] = ()


class Nodes(Struct, frozen=True, kw_only=True):
    """A page of devices, by name."""

    nodes: tuple[NodeRow, ...] = ()
    next: Annotated[str, Meta(description="`after` of the next page, or empty")] = ""


class NeighbourRow(Struct, frozen=True, kw_only=True):
    """One device's view of another device at its site."""

    node: Annotated[str, Meta(description="the reporting device")]
    peer: Annotated[str, Meta(description="the observed device")]
    site: str
    state: Annotated[str, Meta(description="unknown, alive, suspect, dead or leaving")]
    path: Annotated[
        str, Meta(description="`peer` or `broker` if it is reachable only indirectly")
    ] = ""
    has_hub: Annotated[bool, Meta(description="whether `peer` reports a hub connection")] = False
    reason: str = ""
    at: Timestamp = 0.0


class Neighbours(Struct, frozen=True, kw_only=True):
    """Mesh connectivity between devices, as last reported."""

    neighbours: tuple[NeighbourRow, ...] = ()


class JobRow(Struct, frozen=True, kw_only=True, gc=False):
    """A job's next run and last finished run; 0 or empty for none."""

    next_at: Timestamp = 0.0
    run: str = ""
    outcome: Annotated[str, Meta(description="`done`, `failed` or `interrupted`")] = ""
    ended_at: Timestamp = 0.0
    took: Annotated[float, Meta(description="seconds of its last attempt")] = 0.0
    done_at: Timestamp = 0.0
    turn: Annotated[
        str, Meta(description="a step's state in the newest run: `waiting`, `passed over`")
    ] = ""


class ReplicaRow(Struct, frozen=True, kw_only=True, gc=False):
    """A replica; `edgectl ps -o json` has the first ten fields, and more of a job."""

    deployment: str
    workload: str
    replica: str
    revision: Annotated[Counter, Meta(description="the deployment's revision")]
    node: Annotated[str, Meta(description="empty while unscheduled")]
    site: str
    state: Annotated[
        str,
        Meta(
            description="as reported by the device; `waiting` before the first report, "
            "`unknown` once the device has stopped reporting"
        ),
    ]
    healthy: bool
    address: str = ""
    since: Timestamp = 0.0
    slot: str = ""
    term: Annotated[Counter, Meta(description="increases with each new owner")] = 0
    restarts: Counter = 0
    reason: Annotated[
        str, Meta(description="why it is in that state, and why it does not fail over")
    ] = ""
    device: Annotated[str, Meta(description="id of the device")] = ""
    wanted: Annotated[Counter, Meta(description="assigned revision, 0: none")] = 0
    scale: Annotated[str, Meta(description="with autoscaling: the replica count and load")] = ""
    job: JobRow | None = None
    data_left_on: Annotated[
        str, Meta(description="a device on which this replica left its data behind")
    ] = ""


class Replicas(Struct, frozen=True, kw_only=True):
    """Replicas as assigned and reported, by slot."""

    replicas: tuple[ReplicaRow, ...] = ()


class VoucherRow(Struct, frozen=True, kw_only=True):
    """A join token."""

    id: str
    site: str
    labels: dict[str, str] = {}
    uses: Annotated[Counter, Meta(description="how many devices may join with it")]
    used: Annotated[Counter, Meta(description="how many have joined")]
    opens_at: Timestamp
    closes_at: Timestamp
    approve: Annotated[bool, Meta(description="whether its devices wait for an approval")] = False
    revoked: bool = False


class Vouchers(Struct, frozen=True, kw_only=True):
    """Every join token the hub has, by id."""

    vouchers: tuple[VoucherRow, ...] = ()
