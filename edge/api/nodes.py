"""API types for devices, replicas and join tokens.

`edgectl` prints the leading fields of a device or replica unchanged, and uses the
others for its own decisions.
"""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api import doc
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
Timestamp = Annotated[float, doc("seconds since the epoch, 0 for never")]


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
        dict[str, str], doc("operator labels, plus `fact.` labels derived from `facts`")
    ]
    state: Annotated[str, Meta(extra_json_schema={"enum": NODE_STATES})]
    address: str = ""
    revisions: Annotated[dict[str, Counter], doc("deployment → the newest revision it has")] = {}
    last_seen: Timestamp = 0.0
    facts: FactsRow | None = None
    scheduling: Annotated[str, doc("active, cordoned or drained")] = "active"
    approved: bool = True
    reporting: Annotated[bool, doc("whether it is connected to the hub")] = True
    sealed: Annotated[tuple[str, ...], doc("names of the secrets it can read")] = ()
    voucher: Annotated[str, doc("the join token it enrolled with")] = ""
    member: Annotated[str, doc("digest of its member document")] = ""
    node_version: Annotated[Counter, doc("version of its node document, 0 for none")] = 0
    held: Annotated[dict[str, Counter], doc("stream → stored document version")] = {}
    alarm: Annotated[str, doc("a problem with its identity")] = ""
    reason: Annotated[str, doc("the evidence for its state")] = ""
    joined_at: Annotated[Timestamp, doc("when it joined, by its oldest certificate on record")] = (
        0.0
    )
    schema: Annotated[Counter, doc("the schema version it supports, 0 if unknown")] = 0
    version: Annotated[str, doc("its edge-node version, empty if not reported")] = ""
    # Not in `facts`, where the first release's `edgectl` rejects unknown fields.
    device_marks: Annotated[str, doc("short hashes of its other names in /dev")] = ""
    unlimited: Annotated[tuple[str, ...], doc("resources that its kernel cannot limit")] = ()
    trouble: Annotated[str, doc("why it cannot run containers; empty if it can")] = ""
    firewall: Annotated[str, doc("the firewall that blocks its containers, if any")] = ""
    volumes: Annotated[
        tuple[VolumeStatusRow, ...] | None,
        doc("the volumes it has, null if it does not report them"),
    ] = None
    former_slots: Annotated[
        tuple[str, ...] | None, doc("replicas that last ran there and are now unassigned")
    ] = None
    features: Annotated[
        tuple[str, ...], doc("what its edge-node supports beyond its schema version")
    ] = ()


class Nodes(Struct, frozen=True, kw_only=True):
    """A page of devices, by name."""

    nodes: tuple[NodeRow, ...] = ()
    next: Annotated[str, doc("`after` of the next page, or empty")] = ""


class NeighbourRow(Struct, frozen=True, kw_only=True):
    """One device's view of another device at its site."""

    node: Annotated[str, doc("the reporting device")]
    peer: Annotated[str, doc("the observed device")]
    site: str
    state: Annotated[str, doc("unknown, alive, suspect, dead or leaving")]
    path: Annotated[str, doc("`peer` or `broker` if it is reachable only indirectly")] = ""
    has_hub: Annotated[bool, doc("whether `peer` reports a hub connection")] = False
    reason: str = ""
    at: Timestamp = 0.0


class Neighbours(Struct, frozen=True, kw_only=True):
    """Mesh connectivity between devices, as last reported."""

    neighbours: tuple[NeighbourRow, ...] = ()


class JobRow(Struct, frozen=True, kw_only=True, gc=False):
    """A job's next run and last finished run; 0 or empty for none."""

    next_at: Timestamp = 0.0
    run: str = ""
    outcome: Annotated[str, doc("`done`, `failed` or `interrupted`")] = ""
    ended_at: Timestamp = 0.0
    took: Annotated[float, doc("seconds of its last attempt")] = 0.0
    done_at: Timestamp = 0.0
    turn: Annotated[str, doc("a step's state in the newest run: `waiting`, `passed over`")] = ""


class ReplicaRow(Struct, frozen=True, kw_only=True, gc=False):
    """A replica; `edgectl ps -o json` has the first ten fields, and more of a job."""

    deployment: str
    workload: str
    replica: str
    revision: Annotated[Counter, doc("the deployment's revision")]
    node: Annotated[str, doc("empty while unscheduled")]
    site: str
    state: Annotated[
        str,
        doc(
            "as reported by the device; `waiting` before the first report, "
            "`unknown` once the device has stopped reporting"
        ),
    ]
    healthy: bool
    address: str = ""
    since: Timestamp = 0.0
    slot: str = ""
    term: Annotated[Counter, doc("increases with each new owner")] = 0
    restarts: Counter = 0
    reason: Annotated[str, doc("why it is in that state, and why it does not fail over")] = ""
    device: Annotated[str, doc("id of the device")] = ""
    wanted: Annotated[Counter, doc("assigned revision, 0: none")] = 0
    scale: Annotated[str, doc("with autoscaling: the replica count and load")] = ""
    job: JobRow | None = None
    data_left_on: Annotated[str, doc("a device on which this replica left its data behind")] = ""


class Replicas(Struct, frozen=True, kw_only=True):
    """Replicas as assigned and reported, by slot."""

    replicas: tuple[ReplicaRow, ...] = ()


class VoucherRow(Struct, frozen=True, kw_only=True):
    """A join token."""

    id: str
    site: str
    labels: dict[str, str] = {}
    uses: Annotated[Counter, doc("how many devices may join with it")]
    used: Annotated[Counter, doc("how many have joined")]
    opens_at: Timestamp
    closes_at: Timestamp
    approve: Annotated[bool, doc("whether its devices wait for an approval")] = False
    revoked: bool = False


class Vouchers(Struct, frozen=True, kw_only=True):
    """Every join token the hub has, by id."""

    vouchers: tuple[VoucherRow, ...] = ()
